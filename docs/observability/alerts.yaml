# Prometheus alerting rules for the metrics of kube-informer. Thresholds are a start; the expressions are checked by its tests.
#
# Before you load them:
# - `runbook` names a page of kube-informer's manual. To make it a link, set DOCS to the address of your copy of docs/ and run:
#     sed -i "s|runbook: docs|runbook_url: $DOCS|" alerts.yaml
# - The texts name pods by the labels `namespace` and `pod`, which the Prometheus Operator and the usual relabelling of pods add.
# - A program that ends at its start is not covered: its series live for some seconds in each try. It needs an alert on pods that
#   crash in a loop, such as KubePodCrashLooping of kube-prometheus, and docs/on-call.md has a row for it.
groups:
  - name: kube-informer
    rules:
      # Failed requests per second of each informer in each pod. All outcomes together: a server that answers with 503 now and breaks the
      # connection then is one trouble. 410 is how a server says that a version is too old, and costs one LIST.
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
            The informer {{ $labels.informer }} of {{ $labels.resource }} is degraded: these objects are withheld from the program, and
            their finalizers may wait. The log names each with the field and the kubectl command that helps:
            kubectl -n {{ or $labels.namespace "NS" }} logs {{ or $labels.pod "POD" }} --since=24h | grep -E '(is|are) withheld'.
            So does kubectl describe, if the program has a Manager. Once the field is fixed, the object comes in by itself.
          runbook: docs/on-call.md#from-an-alert
      - alert: InformerNotSynced
        expr: informer_synced == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The cache of {{ $labels.resource }} has never been filled"
          description: >-
            Programs that wait for the sync of {{ $labels.resource }} ({{ $labels.informer }}) do nothing yet. /readyz and the log of
            {{ or $labels.pod "the pod" }} say what the server answers; most often a permission or the resource itself is missing.
          runbook: docs/on-call.md#from-an-alert
      # One trouble, one alert for each informer and pod: of the three that follow, at most one fires. What was not live for 11 minutes is
      # InformerFailing; what is silent although no request fails is InformerStale, which begins before those 11 minutes are over; what
      # fails and works by turns is InformerRequestsRefused.
      - alert: InformerFailing
        expr: >-
          (max_over_time(informer_live[5m]) == 0 and informer_synced == 1)
          unless (informer_seconds_since_contact > 630 unless informer:failed_requests:rate15m > 0)
        for: 6m
        labels:
          severity: warning
        annotations:
          summary: "The cache of {{ $labels.resource }} no longer follows its server"
          description: >-
            It goes on serving what it has. Its requests fail, or more objects are bad than the program allows; /readyz and the log of
            {{ or $labels.pod "the pod" }} say which. Restarting the pod heals no API server.
          runbook: docs/on-call.md#from-an-alert
      - alert: InformerStale
        expr: (informer_seconds_since_contact > 630 and informer_synced == 1) unless informer:failed_requests:rate15m > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Nothing was heard of {{ $labels.resource }} for {{ $value | humanizeDuration }}, and no request has failed"
          description: >-
            Longer than any watch may be silent, so the program does not come to ask: something blocks its event loop. The cache of {{ $labels.resource }} ({{ $labels.informer }}) may be out of date.
          runbook: docs/on-call.md#from-an-alert
      # More than 9 failures in 15 minutes. In an outage an informer asks every 30 to 60 s, or as often as a Retry-After says, and a request
      # that gets no connection takes 10 s: at 71 s for each, these are 12. What only happens now and then is below, such as a load
      # balancer that cuts every watch after 4 minutes. The early tries of an outage come faster, so it goes on counting for up to
      # 9 minutes after its end; hence 20 minutes, which no outage of less than 10 reaches, and a longer one is InformerFailing.
      # Not covered: failures that are more than 100 s apart, such as a Retry-After of 300 s.
      - alert: InformerRequestsRefused
        expr: informer:failed_requests:rate15m > 0.01 unless max_over_time(informer_live[10m]) == 0
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: "Requests for {{ $labels.resource }} keep failing, though not all of them"
          description: >-
            More than nine in 15 minutes have failed for 20 minutes, in
            {{ or $labels.pod "the pod" }}:{{ range printf `sum by (verb, outcome) (rate(informer_requests_total{outcome!="ok", outcome!="410", resource=%q, informer=%q}[15m])) > 0` $labels.resource $labels.informer | query | sortByLabel "outcome" }}
            {{ .Labels.verb }} {{ .Labels.outcome }};{{ end }} 401, 403 and 404 do not end by waiting.
          runbook: docs/on-call.md#from-an-alert
      - alert: InformerHandlerBacklog
        expr: informer_handler_backlog > 1000 or rate(informer_merged_changes_total[10m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A handler of {{ $labels.resource }} does not keep up"
          description: >-
            Changes of {{ $labels.resource }} ({{ $labels.informer }}) wait for a handler that is slow or hangs. Past max_backlog
            they are merged by key, so the newest state of every object still arrives, late.
          runbook: docs/on-call.md#from-an-alert
      # A handler that never returns from one call, on a resource too small for a large backlog. Every scrape counts, and one that failed
      # in between does not start the time anew. A handler that is busy at each scrape for so long is worth a look, too.
      - alert: InformerHandlerStuck
        expr: >-
          min_over_time(informer_handler_backlog[5m]) > 0
          unless (informer_handler_backlog > 1000 or rate(informer_merged_changes_total[10m]) > 0)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A handler of {{ $labels.resource }} has not been idle for 20 minutes; {{ $value }} changes or more wait"
          description: >-
            A handler of the informer {{ $labels.resource }} ({{ $labels.informer }}) in {{ or $labels.pod "the pod" }} hangs in one call,
            or never catches up. The log names one that hangs, with the object: "has been busy with one call". Restart the pod,
            after a look at what it waits for.
          runbook: docs/on-call.md#from-an-alert
      # The gauge knows only nodes that the program still asks about: a drain that its deadline ends takes the node out of it, cured or not.
      # 3600 must be well below the shortest deadline of your drains; see "Deadlines and alerts" in docs/eviction.md for the others.
      # The highest of 5 minutes, since a node is out of the gauge from the end of its interval to the next attempt.
      - alert: EvictionBlockedTooLong
        expr: max_over_time(eviction_oldest_block_seconds[5m]) > 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node has been waiting for an eviction for {{ $value | humanizeDuration }}"
          description: >-
            A PodDisruptionBudget or a webhook keeps refusing. The drain's condition and NodeResult.message name the pods and
            the budgets: kubectl -n {{ or $labels.namespace "NS" }} logs {{ or $labels.pod "POD" }} --since=6h | grep 'not evicted'.
            A budget that can never be met needs its owner.
          runbook: docs/on-call.md#from-an-alert
      - alert: EvictionServerOverloaded
        expr: rate(eviction_attempts_total{result=~"overloaded|transient"}[10m]) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Evictions get no answer from the API server"
          description: The server is overloaded or cannot be reached ({{ $labels.result }}); all evictions are slowed down meanwhile.
          runbook: docs/on-call.md#from-an-alert
