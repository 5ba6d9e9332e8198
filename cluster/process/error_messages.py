"""Report errors as plain messages instead of tracebacks."""


def messages_of(error: BaseException) -> list[str]:
    """Return the message of an error, or those of all errors in a group and its nested groups."""
    if isinstance(error, BaseExceptionGroup):
        return [message for member in error.exceptions for message in messages_of(member)]
    return [str(error) or repr(error)]
