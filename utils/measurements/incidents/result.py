"""What a drill has measured, and the ways in which it can fail."""

import enum
from dataclasses import dataclass, field


class Symptom(enum.StrEnum):
    # A confirmed job never ran, and no node has it.
    LOST = "lost"
    # A confirmed job still waits although the incident is over and workers are idle.
    STALLED = "stalled"
    # A job that did nothing wrong became a dead letter.
    DEAD_LETTERED = "dead-lettered"
    # More jobs ran twice than the guarantees allow for the drill's faults.
    DUPLICATED = "duplicated"
    # A healthy node refused an add.
    REFUSED = "refused"
    # The check, the metrics, INFO or the log did not name the cause while it lasted.
    UNNAMED = "unnamed"
    # They still reported trouble after the incident.
    NOT_CLEARED = "not-cleared"
    # A node left a request unanswered for many times its timeout.
    NO_REPLY = "no-reply"
    # A reply, an error text or an exit code did not match what had happened.
    MISLEADING = "misleading"
    # Jobs still lacked replicas after the incident.
    UNDER_REPLICATED = "under-replicated"
    # Jobs were taken from a node that had not failed.
    TAKEOVER = "takeover"
    # Clients stayed at a node that could not serve them, or waited again and again for a sick one.
    DELAYED = "delayed"
    # Adds with a key or a group, about which every node is asked, waited again and again for a sick node.
    LOOKUP_DELAYED = "lookup-delayed"
    # Bodies crossed a link more than once.
    RESENT = "resent"
    # A schedule or a job with AT did not follow the wall clock.
    MISTIMED = "mistimed"
    # A `disque --cluster` command failed.
    TOOL_FAILED = "tool-failed"
    # The jobs of one connection were delivered out of order.
    REORDERED = "reordered"
    # Two transactions had a result that no serial order has.
    INTERLEAVED = "interleaved"
    # A node without a backlog refused a job for memory.
    OUT_OF_MEMORY = "out-of-memory"
    # A result was gone before its time.
    RESULT_LOST = "result-lost"
    # A running node closed a connection more often than the manual says.
    DISCONNECTED = "disconnected"
    # `/health/ready` or `--cluster wait` succeeded while jobs lacked replicas.
    FALSELY_SAFE = "falsely-safe"
    # The drill could not be carried out, or a program exited by itself.
    ERROR = "error"


@dataclass
class Timing:
    """The times, in seconds, of one kind of job in the steady load."""

    calm_p99: float
    incident_p99: float
    incident_adds: int
    longest_gap: float


@dataclass
class Observations:
    """What one kind of bystander has seen."""

    checks: int = 0
    # This includes those that the manual allows.
    violations: int = 0
    # The rounds that ended with an error reply or a lost connection.
    errors: int = 0
    longest_pause: float | None = None


@dataclass
class Result:
    drill: str
    server: str
    seconds: float = 0
    # Why the drill could not run on this machine.
    skipped: str | None = None
    # The counts are None if the drill ended before they were taken.
    jobs: int | None = None
    lost: int | None = None
    duplicates: int | None = None
    timings: dict[str, Timing] = field(default_factory=dict)
    bystanders: dict[str, Observations] = field(default_factory=dict)
    # Seconds from the fault until a job that waited at the affected node reached a worker elsewhere.
    first_job: float | None = None
    # For each source that named the cause, the seconds that this took. None if the drill has no cause to name.
    named_after: dict[str, float] | None = None
    check_failed: bool = False
    is_clean: bool | None = None
    notes: list[str] = field(default_factory=list)
    failures: dict[Symptom, str] = field(default_factory=dict)

    def fail(self, symptom: Symptom, detail: str) -> None:
        earlier = self.failures.get(symptom)
        self.failures[symptom] = f"{earlier}; {detail}" if earlier else detail
