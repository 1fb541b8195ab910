"""The cases in which the readers of 0.6.0 and 0.7.0 need different JSON, so that no writer can serve both.

All are about the unset fields of a Python model. docs/internals/workers.md gives the reason for each choice.
"""

OF_STRICT_MODELS = {"unset default, extra forbidden", "unset default, extra allowed", "random default, extra forbidden"}
OF_OTHER_MODELS = {"unset default", "random default", "nested unset defaults", "new table row", "tagged union"}


def is_conflict(producer, worker, case, grade):
    role, row = case.split(": ")
    writer, reader = (producer, worker) if role == "argument" else (worker, producer)
    if writer.version != "today" or writer.language not in ("python", "django"):
        return False
    if reader.language == writer.language:
        # The values arrive, but 0.7.0 does not read the white space that marks them as unset.
        rows = OF_STRICT_MODELS if role == "argument" else OF_STRICT_MODELS | OF_OTHER_MODELS
        return reader.version == "0.7.0" and grade == "equal" and row in rows
    if role == "result":
        # 0.6.0 wrote null, and 0.7.0 nothing, as the row "unset optional field" needs.
        return reader.language == "node" and row == "unset nullable field"
    # The body is that of 0.7.0, which these workers leave for a newer one.
    return reader.version != "today" and "does not fit" in grade and row in {*OF_OTHER_MODELS, "unset nullable field"}
