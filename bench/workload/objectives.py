"""The rules of service level objectives as Sloth and Pyrra write them: the groups of all objectives record the same names."""

from typing import Any

WINDOWS = ("5m", "30m", "1h", "2h", "6h", "1d", "3d")
SERIES_PER_OBJECTIVE = 15
ALERT_LIMITS = {"page": 0.0144, "ticket": 0.003}


def make_groups(number: int, namespace: str | None) -> list[Any]:
    """Returns the three groups of an objective. A tenant's own rules name no namespace."""
    labels = {"slo_id": f"s{number}"} | ({"namespace": namespace} if namespace else {})
    own = ",".join(f'{name}="{value}"' for name, value in labels.items())
    errors = {
        f"errors:rate{window}": f'sum(rate(requests{{{own},code="500"}}[{window}])) / sum(rate(requests{{{own}}}[{window}]))'
        for window in WINDOWS
    }
    errors["errors:rate30d"] = f"avg_over_time(slo:errors:rate5m{{{own}}}[30d])"
    budgets = {"objective": "vector(0.999)", "budget": "vector(1 - 0.999)", "days": "vector(30)", "info": "vector(1)"}
    budgets |= {f"burn:{window}": f"slo:errors:rate{window}{{{own}}} / slo:budget{{{own}}}" for window in ("5m", "30d")}
    budgets["budget:left"] = f"1 - slo:burn:30d{{{own}}}"
    alerts = [
        {"alert": "BudgetBurn", "expr": f"slo:errors:rate5m{{{own}}} > {limit}", "labels": {"severity": severity}}
        for severity, limit in ALERT_LIMITS.items()
    ]
    groups: list[Any] = [{"name": f"alerts-{namespace}-{number}", "rules": alerts}]
    for kind, rules in ("errors", errors), ("budgets", budgets):
        recordings = [{"record": f"slo:{name}", "expr": expression} for name, expression in rules.items()]
        groups.append({"name": f"{kind}-{namespace}-{number}", "labels": labels, "rules": recordings})
    return groups
