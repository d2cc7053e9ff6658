"""Episodes as MLflow traces. They are built as entities, because MLflow's tracer writes to a process-wide store."""

from __future__ import annotations

import json
from typing import Any

from mlflow import MlflowClient
from mlflow.entities import Span, TraceInfo, TraceLocation, TraceState
from mlflow.tracing.client import TracingClient

from symphony_fl.storage.transcripts import parse_transcript
from symphony_fl.tracking.spool import Entry


def log_trace(client: MlflowClient, experiment: str, run: str, entry: Entry) -> None:
    """Log a stored completion as a trace with one span per call. Its `key` makes a repetition harmless."""
    trace = f"tr-{entry['key']}"
    steps = parse_transcript(entry["completion"])
    request = "\n".join([entry["prompt"], *(text for role, text in steps if role == "user")])
    outcome = steps[-1][1] if steps else entry["completion"]
    parts = [("episode", "AGENT", request, outcome)]
    for role, text in steps:
        if role == "call":
            parts.append((text.partition("(")[0][:60], "TOOL", text, ""))
        elif role == "result":
            parts[-1] = (*parts[-1][:3], f"{parts[-1][3]}\n{text}".lstrip("\n"))

    def build_span(index: int, name: str, kind: str, inputs: str, outputs: str) -> dict[str, Any]:
        values = {"traceRequestId": trace, "spanType": kind, "spanInputs": inputs, "spanOutputs": outputs}
        return {
            "name": name,
            "context": {"trace_id": f"0x{entry['key']}", "span_id": f"0x{index + 1:016x}"},
            "parent_id": f"0x{1:016x}" if index else None,
            "start_time": entry["at"] * 10**6 + index,
            "end_time": entry["at"] * 10**6 + (index or len(parts)),
            "status_code": "OK",
            "status_message": "",
            "attributes": {f"mlflow.{key}": json.dumps(value) for key, value in values.items()},
            "events": [],
        }

    info = TraceInfo(
        trace,
        TraceLocation.from_experiment_id(experiment),
        entry["at"],
        TraceState.OK,
        request_preview=request[-1000:],
        response_preview=outcome[:1000],
        execution_duration=0,
        trace_metadata={"mlflow.sourceRun": run, "mlflow.trace_schema.version": "3"},
        tags={"mlflow.traceName": "episode", "reward": str(entry["reward"]), "round": str(entry["round"])},
    )
    tracing = TracingClient(client.tracking_uri)
    tracing.start_trace(info)
    tracing.log_spans(
        experiment, [Span.from_dict(build_span(index, *part)) for index, part in enumerate(parts)]
    )
