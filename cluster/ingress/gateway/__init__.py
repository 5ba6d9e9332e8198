"""Gateway API: translate Gateways and their routes into the model of cluster.ingress.routes, and write statuses."""
