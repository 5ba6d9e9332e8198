"""Validation of Job status updates, which may come from an external controller. A finished Job must not change."""

from cluster.api.internal_types import shown
from cluster.api.validation.rules import IMMUTABLE, Errors, listed, mapping, not_negative, text
from cluster.api.validation.workloads.job_policies import parse_indexes
from cluster.machinery import field_errors
from cluster.machinery.objects import Object

_FINAL = ("Complete", "Failed")


def validate_job_status(new: Object, old: Object) -> Errors:
    return _StatusValidator(new, old).errors()


class _StatusValidator:
    """Validates one status update. Most rules apply only to the fields that it changes."""

    def __init__(self, new: Object, old: Object) -> None:
        self._new, self._old, self._spec = mapping(new, "status"), mapping(old, "status"), mapping(new, "spec")
        self._found: Errors = []

    def errors(self) -> Errors:
        self._check_counts()
        self._check_end()
        self._check_finished()
        self._check_indexes()
        self._check_against_conditions()
        self._check_changes()
        return self._found

    def _is(self, kind: str, status: Object | None = None) -> bool:
        return any(
            text(condition, "type") == kind and text(condition, "status") == "True"
            for condition in listed(self._new if status is None else status, "conditions")
        )

    def _condition_changed(self, kind: str) -> bool:
        return self._is(kind) != self._is(kind, self._old)

    def _fields_changed(self, *keys: str) -> bool:
        return any((self._new.get(key) or None) != (self._old.get(key) or None) for key in keys)

    def _refuse(self, field: str, value: object, detail: str) -> None:
        self._found.append(field_errors.invalid(f"status.{field}", value, detail))

    def _conflict(self, detail: str) -> None:
        self._refuse("conditions", field_errors.OMITTED, detail)

    def _check_counts(self) -> None:
        for key in ("active", "succeeded", "failed", "ready", "terminating"):
            self._found += not_negative(f"status.{key}", self._new.get(key))
        seen: set[str] = set()
        for key in ("succeeded", "failed"):
            pods = listed(mapping(self._new, "uncountedTerminatedPods"), key)
            for index, uid in enumerate(pods):
                field_path = f"uncountedTerminatedPods.{key}[{index}]"
                if not uid:
                    self._refuse(field_path, uid, "must not be empty")
                elif uid in seen:
                    self._found.append(field_errors.duplicate(f"status.{field_path}", uid))
                seen.add(uid)

    def _check_end(self) -> None:
        complete, ended, begun = self._is("Complete"), self._new.get("completionTime"), self._new.get("startTime")
        turned = self._condition_changed("Complete")
        if (turned or self._condition_changed("Failed")) and complete and self._is("Failed"):
            self._conflict("cannot set Complete=True and Failed=true conditions")
        if (turned or self._condition_changed("FailureTarget")) and complete and self._is("FailureTarget"):
            self._conflict("cannot set Complete=True and FailureTarget=true conditions")
        if turned or self._fields_changed("completionTime"):
            if ended and not complete:
                detail = "cannot set completionTime when there is no Complete=True condition"
                self._refuse("completionTime", ended, detail)
            if complete and not ended:
                detail = "completionTime is required for Complete jobs"
                self._found.append(field_errors.required("status.completionTime", detail))
        if self._fields_changed("startTime", "completionTime") and begun and ended and ended < begun:
            self._refuse("completionTime", ended, "must be equal to or after `startTime`")
        failing = self._condition_changed("Failed") or self._fields_changed("failedIndexes")
        if failing and self._is("Failed") and not self._is("FailureTarget"):
            self._conflict("cannot set Failed=True condition without the FailureTarget=true condition")
        if (
            (turned or self._condition_changed("SuccessCriteriaMet"))
            and complete
            and not self._is("SuccessCriteriaMet")
        ):
            self._conflict("cannot set Complete=True condition without the SuccessCriteriaMet=true condition")

    def _check_finished(self) -> None:
        finished = any(self._is(kind) for kind in _FINAL)
        turned = finished != any(self._is(kind, self._old) for kind in _FINAL)
        if not finished:
            return
        uncounted = mapping(self._new, "uncountedTerminatedPods")
        if (turned or self._fields_changed("active")) and (self._new.get("active") or 0) > 0:
            self._refuse("active", self._new["active"], "active>0 is invalid for finished job")
        never_ran = self._spec.get("suspend") and self._spec.get("completions") == 0
        if (turned or self._fields_changed("startTime")) and not never_ran and not self._new.get("startTime"):
            detail = "startTime is required for finished job"
            self._found.append(field_errors.required("status.startTime", detail))
        if (turned or self._fields_changed("uncountedTerminatedPods")) and any(uncounted.values()):
            value = shown("batch.UncountedTerminatedPods", uncounted)
            self._refuse("uncountedTerminatedPods", value, "must be empty for finished job")

    def _check_indexes(self) -> None:
        completed, failed = text(self._new, "completedIndexes"), self._new.get("failedIndexes")
        most, indexed = self._spec.get("completions"), self._spec.get("completionMode") == "Indexed"
        per_index = self._spec.get("backoffLimitPerIndex") is not None
        parsed = {}
        for key, literal, applies in (("completedIndexes", completed, True), ("failedIndexes", failed, per_index)):
            try:
                parsed[key] = parse_indexes(literal or "", most if most is not None else 2**31)
            except ValueError as error:
                if applies and most is not None and self._fields_changed(key):
                    self._refuse(key, literal, f"error parsing {key}: {error}")
        if self._fields_changed("completedIndexes") and completed and not indexed:
            detail = "cannot set non-empty completedIndexes when non-indexed completion mode"
            self._refuse("completedIndexes", completed, detail)
        if self._fields_changed("failedIndexes") and failed is not None and not per_index:
            detail = "cannot set non-null failedIndexes when backoffLimitPerIndex is null"
            self._refuse("failedIndexes", failed, detail)
        if self._fields_changed("failedIndexes", "completedIndexes") and most is not None and len(parsed) == 2:
            both = (
                max(first, start)
                for first, last in parsed["completedIndexes"]
                for start, end in parsed["failedIndexes"]
                if first <= end and start <= last
            )
            if (index := next(both, None)) is not None:
                detail = f"failedIndexes and completedIndexes overlap at index: {index}"
                self._refuse("failedIndexes", failed, detail)

    def _check_against_conditions(self) -> None:
        finished = any(self._is(kind) for kind in _FINAL)
        turned = finished != any(self._is(kind, self._old) for kind in _FINAL)
        terminating, ready = self._new.get("terminating") or 0, self._new.get("ready") or 0
        if (turned or self._fields_changed("terminating")) and terminating > 0 and finished:
            self._refuse("terminating", terminating, "terminating>0 is invalid for finished job")
        if self._fields_changed("ready", "active") and ready > (self._new.get("active") or 0):
            self._refuse("ready", ready, "cannot set more ready pods than active")
        if self._is("SuccessCriteriaMet"):
            for kind, shown_as in (("Failed", "Failed=true"), ("FailureTarget", "FailureTarget=true")):
                if self._is(kind):
                    self._conflict(f"cannot set SuccessCriteriaMet=True and {shown_as} conditions")
        elif self._spec.get("successPolicy") is not None and self._is("Complete"):
            self._conflict("cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True")

    def _check_changes(self) -> None:
        for kind in ("Failed", "Complete", "FailureTarget"):
            if self._is(kind, self._old) and not self._is(kind):
                self._conflict(f"cannot disable the terminal {kind}=True condition")
        elastic = self._spec.get("completionMode") == "Indexed" and self._spec.get("completions") == self._spec.get(
            "parallelism"
        )
        for key in ("failed", "succeeded"):
            count = self._new.get(key) or 0
            if count < (self._old.get(key) or 0) and (key == "failed" or not elastic):
                self._refuse(key, count, f"cannot decrease the {key} counter")
        ended, previous = self._new.get("completionTime"), self._old.get("completionTime")
        if ended and previous and ended != previous:
            self._refuse("completionTime", ended, IMMUTABLE)
        began, now = self._old.get("startTime"), self._new.get("startTime")
        resumed = self._is("Suspended", self._old) and any(
            text(condition, "type") == "Suspended" and text(condition, "status") == "False"
            for condition in listed(self._new, "conditions")
        )
        if began and began != now and not resumed and not self._spec.get("suspend"):
            self._refuse("startTime", now, "field is immutable for unsuspended job once set")
        if self._is("SuccessCriteriaMet", self._old) and not self._is("SuccessCriteriaMet"):
            self._conflict("cannot disable the SuccessCriteriaMet=True condition")
        elif self._is("Complete", self._old) and self._condition_changed("SuccessCriteriaMet"):
            self._conflict("cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions")
