"""Converts the seconds since the start of a small world to the times that the federation's records have."""

import datetime as dt
import functools

from cluster.machinery.timestamps import format_time

TICK = 20
"""The seconds between two looks of the federation. A lease then lasts for two of them."""
_START = dt.datetime(2027, 1, 2, 12, tzinfo=dt.UTC)


@functools.cache
def time_of(seconds: float) -> dt.datetime:
    return _START + dt.timedelta(seconds=seconds)


@functools.cache
def text_of(seconds: float) -> str:
    return format_time(time_of(seconds))
