from informer.resources import PODS
from informer.testing import End, FakeApiServer, faults, match


def trouble(server: FakeApiServer) -> None:
    # Throttle the next LIST of pods.
    throttled = faults.status_answer(429, "TooManyRequests", "slow down", retry_after=7)
    server.faults.add(match("list", PODS), throttled)

    # Reset each of the next three watches after two events.
    reset = faults.Cut(after_lines=2, then=End.RESET)
    server.faults.add(match("watch", PODS), reset, times=3)

    # Delay every LIST by 90 seconds, until server.faults.clear().
    server.faults.add(match("list"), faults.Delay(90), times=None)

    # Reject watches of pods with 403, until server.allow(PODS).
    server.forbid(PODS, "watch")

    # Reject requests with 401 unless they have this bearer token.
    server.tokens = {"fresh"}

    # Discard the history, so that older versions and continue tokens get 410.
    server.compact()

    # Make the open watches go silent without closing their connections.
    server.end_watches(PODS, end=End.STALL)

    # Store an object that is not valid JSON.
    corrupt = b'{"metadata": {"name": "broken", "uid": "1"}, "spec": \xff}'
    server.put_raw(PODS, "broken", corrupt)
