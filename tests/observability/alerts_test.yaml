# Unit tests of docs/observability/alerts.yaml for `promtool test rules`; run from a directory with both files. What depends on the
# pace of retries is in test_observability.py, with the informer's own delays.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: one object becomes unreadable, nothing else is wrong
    interval: 1m
    input_series:
      - {series: 'informer_quarantined_objects{resource="w", informer="all", namespace="ops", pod="op-1"}', values: "0x10 1x30"}
      - {series: 'informer_synced{resource="w", informer="all", namespace="ops", pod="op-1"}', values: "1x40"}
      - {series: 'informer_live{resource="w", informer="all", namespace="ops", pod="op-1"}', values: "1x40"}
      - {series: 'informer_seconds_since_contact{resource="w", informer="all", namespace="ops", pod="op-1"}', values: "600x40"}
      - {series: 'informer_handler_backlog{resource="w", informer="all", namespace="ops", pod="op-1"}', values: "0x40"}
      - {series: 'informer_requests_total{resource="w", informer="all", namespace="ops", pod="op-1", verb="watch", outcome="ok"}', values: "0+9x40"}
    alert_rule_test:
      - {alertname: InformerObjectsUnreadable, eval_time: 10m, exp_alerts: []}
      - alertname: InformerObjectsUnreadable
        eval_time: 20m
        exp_alerts:
          - exp_labels: {resource: w, informer: all, namespace: ops, pod: op-1, severity: warning}
            exp_annotations:
              summary: 1 objects of w cannot be read
              description: >-
                The informer for w (all) has quarantined invalid objects.
                The program does not see them, and their finalizers may be blocked.
                The log names each object with its invalid field and a kubectl command to fix it:
                kubectl -n ops logs op-1 --since=24h | grep -E '(is|are) withheld'.
                If the program uses a Manager, kubectl describe shows the same. A fixed object recovers without a restart.
              runbook: docs/on-call.md#from-an-alert
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) by (alertname)
        eval_time: 40m
        exp_samples: [{labels: '{alertname="InformerObjectsUnreadable"}', value: 1}]
  - name: a cache that is never filled, since its server refuses
    interval: 1m
    input_series:
      - {series: 'informer_synced{resource="w", informer="all"}', values: "0x90"}
      - {series: 'informer_live{resource="w", informer="all"}', values: "0x90"}
      - {series: 'informer_seconds_since_contact{resource="w", informer="all"}', values: "0+60x90"}
      - {series: 'informer_requests_total{resource="w", informer="all", verb="list", outcome="403"}', values: "5+1.3x90"}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) by (alertname)
        eval_time: 4m
        exp_samples: []
      - expr: count(count_over_time(ALERTS{alertstate="firing"}[90m])) by (alertname)
        eval_time: 90m
        exp_samples: [{labels: '{alertname="InformerNotSynced"}', value: 1}]
  - name: a cache that is never filled, and no answer at all
    interval: 1m
    input_series:
      - {series: 'informer_synced{resource="w", informer="all"}', values: "0x90"}
      - {series: 'informer_live{resource="w", informer="all"}', values: "0x90"}
      - {series: 'informer_seconds_since_contact{resource="w", informer="all"}', values: "0+60x90"}
    promql_expr_test:
      - expr: count(count_over_time(ALERTS{alertstate="firing"}[90m])) by (alertname)
        eval_time: 90m
        exp_samples: [{labels: '{alertname="InformerNotSynced"}', value: 1}]
  - name: more objects are bad than allowed, while the watch goes on
    interval: 1m
    input_series:
      - {series: 'informer_synced{resource="w", informer="all"}', values: "1x60"}
      - {series: 'informer_live{resource="w", informer="all"}', values: "1x10 0x50"}
      - {series: 'informer_seconds_since_contact{resource="w", informer="all"}', values: "60x60"}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) by (alertname)
        eval_time: 20m
        exp_samples: []
      - expr: count(ALERTS{alertstate="firing"}) by (alertname)
        eval_time: 23m
        exp_samples: [{labels: '{alertname="InformerFailing"}', value: 1}]
  - name: silence without an error, such as a blocked event loop
    interval: 30s
    input_series:
      - {series: 'informer_synced{resource="w", informer="all"}', values: "1x180"}
      - {series: 'informer_live{resource="w", informer="all"}', values: "1x41 0x140"}
      - {series: 'informer_seconds_since_contact{resource="w", informer="all"}', values: "0x20 30+30x160"}
      - {series: 'informer_requests_total{resource="w", informer="all", verb="watch", outcome="ok"}', values: "9x180"}
      - {series: 'informer_requests_total{resource="w", informer="all", verb="watch", outcome="410"}', values: "0+1x180"}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) by (alertname)
        eval_time: 25m
        exp_samples: []
      - expr: count(ALERTS{alertstate="firing"}) by (alertname)
        eval_time: 27m
        exp_samples: [{labels: '{alertname="InformerStale"}', value: 1}]
      - expr: count(count_over_time(ALERTS{alertstate="firing"}[90m])) by (alertname)
        eval_time: 90m
        exp_samples: [{labels: '{alertname="InformerStale"}', value: 1}]
  - name: an informer that has ended is one alert, not first one and then another
    interval: 30s
    input_series:
      - {series: 'informer_synced{resource="w", informer="all"}', values: "1x180"}
      - {series: 'informer_live{resource="w", informer="all"}', values: "1x20 0x160"}
      - {series: 'informer_seconds_since_contact{resource="w", informer="all"}', values: "0x20 30+30x160"}
    promql_expr_test:
      - expr: count(count_over_time(ALERTS{alertstate="firing"}[90m])) by (alertname)
        eval_time: 90m
        exp_samples: [{labels: '{alertname="InformerStale"}', value: 1}]
  - name: two kinds of failures, between which it works; the alert names them, and another pod's are not its own
    interval: 30s
    input_series:
      - {series: 'informer_synced{resource="w", informer="ns=a labels=x=\"y\"", pod="op-1"}', values: "1x180"}
      - {series: 'informer_live{resource="w", informer="ns=a labels=x=\"y\"", pod="op-1"}', values: "1 0 1 0x100 1 0x50"}
      - {series: 'informer_live{resource="w", informer="ns=a labels=x=\"y\"", pod="op-2"}', values: "1x180"}
      - {series: 'informer_requests_total{resource="w", informer="ns=a labels=x=\"y\"", pod="op-2", verb="list", outcome="503"}', values: "0+0.2x180"}
      - {series: 'informer_requests_total{resource="w", informer="ns=a labels=x=\"y\"", pod="op-2", verb="watch", outcome="ConnectionError"}', values: "0+0.2x180"}
      - {series: 'informer_requests_total{resource="w", informer="ns=a labels=x=\"y\"", pod="op-2", verb="watch", outcome="ok"}', values: "0+1x180"}
    alert_rule_test:
      - alertname: InformerRequestsRefused
        eval_time: 60m
        exp_alerts:
          - exp_labels: {resource: w, informer: 'ns=a labels=x="y"', pod: op-2, severity: warning}
            exp_annotations:
              summary: Requests for w are failing intermittently
              description: "For 20 minutes, more than nine requests per 15 minutes have failed in op-2: list 503; watch ConnectionError; 401, 403 and 404 errors will not resolve on their own."
              runbook: docs/on-call.md#from-an-alert
  - name: handlers that hang, are busy, are idle now and then, and are far behind
    interval: 30s
    input_series:
      - {series: 'informer_handler_backlog{resource="hangs", informer="all"}', values: "0x20 1x10 2x20 _x1 3x70"}
      - {series: 'informer_handler_backlog{resource="idle-at-times", informer="all"}', values: "3x20 0 3x20 0 3x20 0 3x20 0 3x20 0 3x15"}
      - {series: 'informer_handler_backlog{resource="starts", informer="all"}', values: "900x20 0x100"}
      - {series: 'informer_handler_backlog{resource="far-behind", informer="all"}', values: "0x20 2000x100"}
      - {series: 'informer_handler_backlog{resource="merging", informer="all"}', values: "0x20 6x100"}
      - {series: 'informer_merged_changes_total{resource="merging", informer="all"}', values: "0x22 0+1x100"}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) by (alertname, resource)
        eval_time: 29m
        exp_samples:
          - {labels: '{alertname="InformerHandlerBacklog", resource="far-behind"}', value: 1}
          - {labels: '{alertname="InformerHandlerBacklog", resource="merging"}', value: 1}
      - expr: count(ALERTS{alertstate="firing"}) by (alertname, resource)
        eval_time: 31m
        exp_samples:
          - {labels: '{alertname="InformerHandlerBacklog", resource="far-behind"}', value: 1}
          - {labels: '{alertname="InformerHandlerBacklog", resource="merging"}', value: 1}
          - {labels: '{alertname="InformerHandlerStuck", resource="hangs"}', value: 1}
      - expr: count(count_over_time(ALERTS{alertname="InformerHandlerStuck", alertstate="firing"}[60m])) by (resource)
        eval_time: 55m
        exp_samples: [{labels: '{resource="hangs"}', value: 1}]
  - name: evictions
    interval: 1m
    input_series:
      # Between two attempts the node is out of the gauge for a scrape; at 90 minutes the drain ends.
      - {series: eviction_oldest_block_seconds, values: "0+60x58 0 3600+60x14 0 4500+60x15 0x30"}
      - {series: 'eviction_attempts_total{result="overloaded"}', values: "0+6x120"}
      - {series: 'eviction_attempts_total{result="budget"}', values: "0+60x120"}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) by (alertname)
        eval_time: 60m
        exp_samples: [{labels: '{alertname="EvictionServerOverloaded"}', value: 1}]
      - expr: count(ALERTS{alertstate="firing"}) by (alertname)
        eval_time: 67m
        exp_samples:
          - {labels: '{alertname="EvictionBlockedTooLong"}', value: 1}
          - {labels: '{alertname="EvictionServerOverloaded"}', value: 1}
      - expr: count(changes(ALERTS{alertname="EvictionBlockedTooLong", alertstate="firing"}[20m]) + count_over_time(ALERTS{alertname="EvictionBlockedTooLong", alertstate="firing"}[20m]) > 19)
        eval_time: 89m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count(ALERTS{alertname="EvictionBlockedTooLong"})
        eval_time: 98m
        exp_samples: []
  - name: a block of more than an hour alerts, even if it has ended by then
    interval: 1m
    input_series:
      - {series: 'eviction_oldest_block_seconds{job="60 minutes"}', values: "0+60x60 0x20"}
      - {series: 'eviction_oldest_block_seconds{job="61 minutes"}', values: "0+60x61 0x20"}
    promql_expr_test:
      - expr: count(count_over_time(ALERTS{alertstate="firing"}[80m])) by (job)
        eval_time: 80m
        exp_samples: [{labels: '{job="61 minutes"}', value: 1}]
  - name: an informer without a name, namespace or selector has no `informer` label
    interval: 1m
    input_series:
      - {series: 'informer_quarantined_objects{resource="w"}', values: "2x20"}
    alert_rule_test:
      - alertname: InformerObjectsUnreadable
        eval_time: 20m
        exp_alerts:
          - exp_labels: {resource: w, severity: warning}
            exp_annotations:
              summary: 2 objects of w cannot be read
              description: >-
                The informer for w has quarantined invalid objects.
                The program does not see them, and their finalizers may be blocked.
                The log names each object with its invalid field and a kubectl command to fix it:
                kubectl -n NS logs POD --since=24h | grep -E '(is|are) withheld'.
                If the program uses a Manager, kubectl describe shows the same. A fixed object recovers without a restart.
              runbook: docs/on-call.md#from-an-alert
