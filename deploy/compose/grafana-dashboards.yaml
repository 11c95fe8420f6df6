apiVersion: 1
providers:
  - name: leat
    type: file
    options:
      path: /etc/grafana/dashboards
