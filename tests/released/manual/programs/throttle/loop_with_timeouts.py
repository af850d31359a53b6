for node, started_at in drains.items():
    with results.collect(node) as report:
        deadline = Deadline.since(started_at, Duration.parse(timeouts[node]))
        if deadline.expired:
            log.warning("%s: the drain has timed out", node)
            continue
        results.add(node, Requeue.after(60), deadline=deadline)
        ...  # the body of one_pass's collect block
