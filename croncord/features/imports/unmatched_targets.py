"""The warning for an imported job that no node can run."""

from croncord.domain.model import Target


def unmatched_warning(target: Target) -> str:
    wanted = [f"the label {name}={value}" for name, value in target.labels.items()]
    if target.nodes:
        wanted.append(f"the name {' or '.join(target.nodes)}")
    which = f"no node with {' and '.join(wanted)}" if wanted else "no node"
    return f"{which} can run this job, so its runs would be missed; add such a node or change the job's target"
