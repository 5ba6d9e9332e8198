"""Creates, starts, inspects and removes a federation's services from the operator's host."""
