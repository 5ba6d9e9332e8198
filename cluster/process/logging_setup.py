"""The logging configuration of the services."""

import logging

FORMAT = "%(asctime)s %(levelname).1s %(name)s %(message)s"


def log_to_stderr(level: int, line_format: str = FORMAT) -> None:
    logging.basicConfig(level=level, format=line_format)
    logging.getLogger("asyncio").addFilter(_is_worth_logging)


def _is_worth_logging(record: logging.LogRecord) -> bool:
    """
    Leave out uvloop's report that TLS could not write to a connection that is already closed.

    That happens when a connection attempt is cancelled or times out just as its handshake completes. The owner of the
    connection gets its own error, and asyncio's loop logs nothing in this case.
    """
    error = record.exc_info[1] if record.exc_info else None
    return not (
        isinstance(error, RuntimeError)
        and str(error).endswith("the handler is closed")
        and record.getMessage().startswith("Fatal error on SSL protocol")
    )
