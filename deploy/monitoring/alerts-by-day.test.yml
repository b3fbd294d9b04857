# Tests of the alert rules that look back for weeks. Each series has one sample per day.
rule_files: [alerts.yml]
evaluation_interval: 1d

tests:
  - name: a long-lived certificate warns a week ahead, and one of six days that is renewed never
    interval: 1d
    input_series:
      - {series: 'weft_http_certificate_expiry_seconds{job="weft", host="own.test"}', values: 2160000x22}
      - {series: 'weft_http_certificate_expiry_seconds{job="weft", host="short.test"}', values: 518400x3 864000x3 1209600x3 1555200x3 1900800x3 2246400x3}
    promql_expr_test:
      - {expr: &expiring 'count by (host) (ALERTS{alertname="WeftHttpCertificateExpiring"})', eval_time: 17d, exp_samples: []}
      - {expr: *expiring, eval_time: 19d, exp_samples: [{labels: '{host="own.test"}', value: 1}]}
