"""The aggregation layer: APIService objects and the extension API servers behind them."""
