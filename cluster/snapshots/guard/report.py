"""Stores this host's report on etcd in etcd itself, because the host may have no credentials for the API. Blocking."""

import logging
import time
from dataclasses import dataclass

import msgspec

from cluster import settings
from cluster.host_reports.configuration import PATH, Configuration, read_configuration
from cluster.host_reports.records import MAX_TEXT, MEMBER_PREFIX, REPORT_SECONDS, Copies, MemberReport, MemberState
from cluster.host_reports.survey import UNIT_DIR, survey
from cluster.snapshots.guard.decide import Member
from cluster.snapshots.guard.gateway import Gateway, GatewayError
from cluster.snapshots.guard.host import Host
from cluster.snapshots.keep import MISSED, snapshots_in
from cluster.snapshots.offsite import layout as offsite

log = logging.getLogger(__name__)

ALMOST_FULL = 0.9
"""A fraction of the quota. A full database accepts no writes, so the cluster could no longer report it."""


@dataclass
class MemberReporter:
    """It has its own gateway and thread, so that it never delays the guard."""

    host: Host
    etcd: Gateway
    name: str
    own_url: str

    def run(self) -> None:
        last_error = ""
        while True:
            try:
                self.publish()
                last_error = ""
            except (GatewayError, OSError, ValueError) as error:
                if str(error) != last_error:
                    log.info("cannot report on this member: %s", error)
                last_error = str(error)
            time.sleep(REPORT_SECONDS)

    def publish(self) -> None:
        """Store the report if it has changed, and delete those of former members."""
        config = read_configuration(self.host.path(PATH))
        if config is None or not self.host.is_confirmed():
            return
        members = [member for member in self.etcd.members(self.own_url) if member.name and not member.is_learner]
        key, text = MEMBER_PREFIX + self.name, msgspec.json.encode(self._report(config, members)).decode()
        stored = self.etcd.read(self.own_url, MEMBER_PREFIX)[1]
        if stored.get(key) != text:
            self.etcd.put(self.own_url, key, text)
        for former in stored.keys() - {key, *(MEMBER_PREFIX + member.name for member in members)}:
            self.etcd.delete(self.own_url, former)

    def _report(self, config: Configuration, members: list[Member]) -> MemberReport:
        max_age = MISSED * config.snapshot_interval * 60
        return MemberReport(
            {member.name: self._state_of(member) for member in sorted(members)},
            config.masters,
            self.etcd.status(self.own_url).size > ALMOST_FULL * config.quota_bytes,
            self._snapshots(max_age) if max_age else None,
            self._offsite(max_age) if max_age else None,
            None if config.is_node else survey(self.host.root, may_write=False),
        )

    def _state_of(self, member: Member) -> MemberState:
        try:
            status = self.etcd.status(self.own_url if member.name == self.name else member.client_url)
        except GatewayError as error:
            return MemberState.STOPPED if isinstance(error.__cause__, ConnectionRefusedError) else MemberState.SILENT
        return MemberState.HEALTHY if status.has_leader else MemberState.NO_LEADER

    def _installed_at(self, unit: str) -> int:
        path = self.host.path(UNIT_DIR, unit)
        return int(path.stat().st_mtime) if path.exists() else 0

    def _snapshots(self, max_age: int) -> Copies | None:
        taken = [int(each.taken.timestamp()) for each in snapshots_in(self.host.path(settings.SNAPSHOT_DIR))]
        since = self._installed_at("etcd-snapshot.timer")
        return Copies(since, max_age, max(taken, default=0)) if since else None

    def _offsite(self, max_age: int) -> Copies | None:
        path, since = self.host.path(offsite.ON_HOST, offsite.REPORT), self._installed_at("etcd-offsite.service")
        report = offsite.parse_report(path.read_text() if path.exists() else "")
        return Copies(since, max_age, report.taken, report.error[:MAX_TEXT]) if since else None
