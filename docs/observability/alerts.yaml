# Prometheus alerting rules for kube-informer. The thresholds are starting points that you may need to tune.
#
# Before you load the rules:
# - The annotation `runbook` names a page of the manual. To turn it into a link, set DOCS to the URL of your copy of
#   docs/ and run:
#     sed -i "s|runbook: docs|runbook_url: $DOCS|" alerts.yaml
# - The descriptions use the labels `namespace` and `pod`, which the Prometheus Operator and the usual pod relabelling
#   rules add.
# - These rules do not detect a program that crashes at startup, because its series exist for only a few seconds. Use
#   an alert on crash-looping pods, such as KubePodCrashLooping from kube-prometheus. docs/on-call.md covers it too.
groups:
  - name: kube-informer
    rules:
      # Failed requests per second, for each informer in each pod. All outcomes are summed, because alternating 503s and
      # connection errors are one incident. 410 Gone is excluded: it only means that a resourceVersion has expired,
      # which costs one LIST.
      - record: informer:failed_requests:rate15m
        expr: sum without (verb, outcome) (rate(informer_requests_total{outcome!="ok", outcome!="410"}[15m]))
      - alert: InformerObjectsUnreadable
        expr: informer_quarantined_objects > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} objects of {{ $labels.resource }} cannot be read"
          description: >-
            The informer for {{ $labels.resource }}{{ with $labels.informer }} ({{ . }}){{ end }} has quarantined invalid objects.
            The program does not see them, and their finalizers may be blocked.
            The log names each object with its invalid field and a kubectl command to fix it:
            kubectl -n {{ or $labels.namespace "NS" }} logs {{ or $labels.pod "POD" }} --since=24h | grep -E '(is|are) withheld'.
            If the program uses a Manager, kubectl describe shows the same. A fixed object recovers without a restart.
          runbook: docs/on-call.md#from-an-alert
      - alert: InformerNotSynced
        expr: informer_synced == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The cache of {{ $labels.resource }} has never synced"
          description: >-
            The informer for {{ $labels.resource }}{{ with $labels.informer }} ({{ . }}){{ end }} has not completed its first LIST,
            so the code that waits for it is not running. /readyz and the log of {{ or $labels.pod "the pod" }}
            show the API server's response. Usually an RBAC permission or the CRD is missing.
          runbook: docs/on-call.md#from-an-alert
      # At most one of the next three alerts fires for an informer in a pod. InformerFailing means that it has not been
      # live for 11 minutes. InformerStale means that it is silent although no request fails; its condition becomes true
      # within those 11 minutes, and suppresses InformerFailing. InformerRequestsRefused means that requests fail
      # intermittently.
      - alert: InformerFailing
        expr: >-
          (max_over_time(informer_live[5m]) == 0 and informer_synced == 1)
          unless (informer_seconds_since_contact > 630 unless informer:failed_requests:rate15m > 0)
        for: 6m
        labels:
          severity: warning
        annotations:
          summary: "The cache of {{ $labels.resource }} is no longer being updated"
          description: >-
            The informer for {{ $labels.resource }}{{ with $labels.informer }} ({{ . }}){{ end }} keeps serving its cache.
            Either its requests are failing, or more objects are invalid than the program allows.
            /readyz and the log of {{ or $labels.pod "the pod" }} show which. Restarting the pod will not help.
          runbook: docs/on-call.md#from-an-alert
      - alert: InformerStale
        expr: (informer_seconds_since_contact > 630 and informer_synced == 1) unless informer:failed_requests:rate15m > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The cache of {{ $labels.resource }} has had no contact with the API server for {{ $value | humanizeDuration }}, although no request has failed"
          description: >-
            The informer for {{ $labels.resource }}{{ with $labels.informer }} ({{ . }}){{ end }} should have renewed its watch by now,
            so something is probably blocking the program's event loop. The cache may be out of date.
          runbook: docs/on-call.md#from-an-alert
      # The threshold is more than 9 failures in 15 minutes. During an outage, an informer retries every 30 to 60 s or
      # as Retry-After says, and a connection attempt times out after 10 s. Even at 71 s per attempt, that gives 12
      # failures. Occasional failures stay below the threshold, such as a load balancer that closes every watch after 4
      # minutes.
      # The first retries of an outage are faster, so the rate stays above the threshold for up to 9 minutes after the
      # outage. With `for: 20m`, an outage of less than 10 minutes never fires this alert, and a longer one fires
      # InformerFailing.
      # Failures that are more than 100 s apart, as with a Retry-After of 300 s, are not detected.
      - alert: InformerRequestsRefused
        expr: informer:failed_requests:rate15m > 0.01 unless max_over_time(informer_live[10m]) == 0
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: "Requests for {{ $labels.resource }} are failing intermittently"
          description: >-
            For 20 minutes, more than nine requests per 15 minutes have failed in
            {{ or $labels.pod "the pod" }}:{{ range printf `sum by (verb, outcome) (rate(informer_requests_total{outcome!="ok", outcome!="410", resource=%q, informer=%q}[15m])) > 0` $labels.resource $labels.informer | query | sortByLabel "outcome" }}
            {{ .Labels.verb }} {{ .Labels.outcome }};{{ end }} 401, 403 and 404 errors will not resolve on their own.
          runbook: docs/on-call.md#from-an-alert
      - alert: InformerHandlerBacklog
        expr: informer_handler_backlog > 1000 or rate(informer_merged_changes_total[10m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "An event handler for {{ $labels.resource }} is falling behind"
          description: >-
            Changes of {{ $labels.resource }}{{ with $labels.informer }} ({{ . }}){{ end }} are queued for a slow or stuck handler.
            Beyond max_backlog, changes of the same object are merged,
            so the handler still receives the latest state of every object, but late.
          runbook: docs/on-call.md#from-an-alert
      # Detects a handler that never returns, on a resource with too few changes to build a large backlog. min_over_time
      # keeps a failed scrape from resetting the timer. The alert also fires for a handler that is busy at every scrape,
      # which is worth investigating too.
      - alert: InformerHandlerStuck
        expr: >-
          min_over_time(informer_handler_backlog[5m]) > 0
          unless (informer_handler_backlog > 1000 or rate(informer_merged_changes_total[10m]) > 0)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "An event handler for {{ $labels.resource }} has not been idle for 20 minutes; at least {{ $value }} changes are pending"
          description: >-
            A handler for {{ $labels.resource }}{{ with $labels.informer }} ({{ . }}){{ end }}
            in {{ or $labels.pod "the pod" }} is stuck in one call or cannot keep up.
            If it is stuck, the log names the handler and the object in a line with "has been busy with one call".
            Find out what the handler is waiting for, then restart the pod.
          runbook: docs/on-call.md#from-an-alert
      # The next alerts combine all replicas, and look back a few minutes, so that a new leader continues an alert.
      # A restart begins a new series of failures, which the longer of the two ranges bridges.
      - alert: ControllerKeysFailing
        expr: >-
          max without (instance, pod) (max_over_time(informer_oldest_failure_seconds[20m])) > 900
          and max without (instance, pod) (max_over_time(informer_failing_keys[2m])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The controller {{ $labels.controller }} has been failing to reconcile an object or a node for at least 15 minutes"
          description: >-
            The leader's log names each object or node with its error, in a line with "failed:".
            Unless that error is a RetryError or comes from a singleton or a task, the object also has an Event:
            kubectl get events -A --field-selector reason=ReconcileFailed
          runbook: docs/on-call.md#from-an-alert
      # This lists the labels to keep, because any label that differs between replicas would make a standby look leaderless.
      # A replica without leader election counts as a leader.
      - alert: ControllerHasNoLeader
        expr: max by (cluster, job, namespace, manager) (informer_leader) == 0
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "No replica of {{ $labels.manager }} is the leader, so nothing is reconciled"
          description: >-
            The replicas cannot acquire their Lease, or their caches cannot sync. Their logs and /readyz show which.
            Another process may also hold the Lease: kubectl -n {{ or $labels.namespace "NS" }} get lease {{ $labels.manager }}
          runbook: docs/on-call.md#from-an-alert
      - alert: ControllerQueueNotEmptying
        expr: max without (instance, pod) (min_over_time(informer_queue_depth[5m])) > 0
        for: 55m
        labels:
          severity: warning
        annotations:
          summary: "The work queue of {{ $labels.controller }} has not been empty for an hour"
          description: >-
            Changes are reconciled late, because all workers are busy. The reconciles are too slow or too frequent,
            or the controller needs more workers.
          runbook: docs/on-call.md#from-an-alert
      - alert: ControllerFinalizerWaiting
        expr: max without (instance, pod) (max_over_time(informer_oldest_terminating_seconds[2m])) > 7200
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The finalizer of {{ $labels.controller }} has held an object in Terminating for {{ $value | humanizeDuration }}"
          description: >-
            The cleanup keeps failing or waiting. Find the object by its deletionTimestamp, and read its Events and the
            leader's log. Do not remove the finalizer before you know what the cleanup has left behind.
          runbook: docs/on-call.md#from-an-alert
      # A drain that has timed out counts as failed until ten minutes after its last step. This alert waits for longer,
      # and leaves such a drain to DrainTimedOut.
      - alert: DrainFailed
        expr: max without (instance, pod) (max_over_time(eviction_nodes{state="failed"}[3m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The drain of {{ $value }} nodes has failed"
          description: >-
            A pod or a volume keeps a node from being drained until a person acts.
            The leader's log names the node and the cause, in a line with "drain failed".
          runbook: docs/on-call.md#from-an-alert
      # increase() misses a timeout that was counted before the first scrape, as after a restart. The second condition
      # therefore finds a counter that is above 0 and has appeared within the last hour.
      - alert: DrainTimedOut
        expr: >-
          increase(eviction_drain_timeouts_total[1h]) > 0
          or (
            max_over_time(eviction_drain_timeouts_total[1h]) > 0
            unless max_over_time(eviction_drain_timeouts_total[1h] offset 1h)
          )
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A drain has timed out within the last hour"
          description: >-
            A node was not drained by its deadline, and may still have pods or volumes. The log names them:
            kubectl -n {{ or $labels.namespace "NS" }} logs {{ or $labels.pod "POD" }} --since=2h | grep 'time is up'.
          runbook: docs/on-call.md#from-an-alert
      # A restart or a new leader resets the age, because a drain keeps no state. A deadline survives both.
      - alert: DrainTakingTooLong
        expr: max without (instance, pod) (max_over_time(eviction_oldest_drain_seconds[2m])) > 7200
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node has been draining for {{ $value | humanizeDuration }}"
          description: >-
            The drain is still waiting for a PodDisruptionBudget, an admission webhook, a terminating pod or a volume.
            The leader's log names the node and the cause, in an INFO line of the logger eviction.drain.
          runbook: docs/on-call.md#from-an-alert
      # The gauge only covers evictions that are still being retried. A drain that reaches its deadline drops out of it,
      # even if the node is still blocked, and fires DrainTimedOut instead.
      # max_over_time bridges the gap in the gauge between the end of a retry interval and the next attempt.
      - alert: EvictionBlockedTooLong
        expr: max_over_time(eviction_oldest_block_seconds[5m]) > 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "An eviction has been blocked for {{ $value | humanizeDuration }}"
          description: >-
            A PodDisruptionBudget or an admission webhook keeps rejecting the eviction.
            The drain's condition, NodeResult.message and the log name the pods and their budgets:
            kubectl -n {{ or $labels.namespace "NS" }} logs {{ or $labels.pod "POD" }} --since=6h | grep 'not evicted'.
            If a budget can never allow a disruption, its owner has to change it.
          runbook: docs/on-call.md#from-an-alert
      - alert: EvictionServerOverloaded
        expr: rate(eviction_attempts_total{result=~"overloaded|transient"}[10m]) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Eviction requests are failing because of the API server"
          description: >-
            The API server is overloaded or unreachable ({{ $labels.result }}).
            All evictions are slowed down until it recovers.
          runbook: docs/on-call.md#from-an-alert
