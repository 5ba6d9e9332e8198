"""Upstream's error messages for unsuccessful webhook responses. They never include the response body."""


def rejection(status: int) -> str:
    """Return the error message for an HTTP status."""
    match status:
        case 400:
            return "the server rejected our request for an unknown reason"
        case 401:
            return "the server has asked for the client to provide credentials"
        case 403:
            return "unknown"
        case 404:
            return "the server could not find the requested resource"
        case 405:
            return "the server does not allow this method on the requested resource"
        case 429:
            return "the server has received too many requests and has asked us to try again later"
        case 503:
            return "the server is currently unable to handle the request"
        case 504:
            still = "but may still be processing the request"
            return f"the server was unable to return a response in the time allotted, {still}"
        case _ if status >= 500:
            return 'an error on the server ("unknown") has prevented the request from succeeding'
        case _:
            return f"the server responded with the status code {status} but did not return more information"
