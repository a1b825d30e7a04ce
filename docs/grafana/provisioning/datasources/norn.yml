# Grafana's data source: Norn's queriers speak Prometheus's API. Goes to /etc/grafana/provisioning/datasources/.
apiVersion: 1
datasources:
  - name: Norn
    uid: norn
    type: prometheus
    access: proxy
    url: http://norn-querier:9090
    isDefault: true
    jsonData:
      httpMethod: POST
      prometheusType: Prometheus
      prometheusVersion: 3.5.0
      # The smallest interval of your scrape jobs.
      timeInterval: 15s
      # Panels show what is there, with a warning, while a cluster is away. Grafana's own alert rules get an error
      # instead. Leave incrementalQuerying off: it would keep the holes, and Norn reuses earlier steps itself.
      customQueryParameters: partial_response=true
