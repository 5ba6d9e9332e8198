"""The Kubernetes dialect of the Common Expression Language: parsing, types, cost-limited evaluation, cost estimates."""
