"""The admission plugin ResourceQuota."""
