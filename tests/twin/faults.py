"""What happens to Norn alone. Each fault yields the series that queries cannot see up to date while it lasts."""

import signal
from collections.abc import Callable, Collection, Iterator
from contextlib import AbstractContextManager, contextmanager
from random import Random

from .twins import LEVEL_SERIES, QUERIER, RULERS, SCRAPERS, Twins

Hidden = Collection[str]
Fault = Callable[[Twins, Random], AbstractContextManager[Hidden]]


@contextmanager
def without(twins: Twins, choices: Random, names: list[str], hidden: Hidden = ()) -> Iterator[Hidden]:
    twins.norn.stop(*names, how=choices.choice([signal.SIGTERM, signal.SIGKILL]))
    yield hidden
    twins.start(*names)


def lose_a_scraper(twins: Twins, choices: Random) -> AbstractContextManager[Hidden]:
    return without(twins, choices, [choices.choice(SCRAPERS)])


def lose_a_ruler(twins: Twins, choices: Random) -> AbstractContextManager[Hidden]:
    return without(twins, choices, [choices.choice(RULERS)])


def lose_all_rulers(twins: Twins, choices: Random) -> AbstractContextManager[Hidden]:
    return without(twins, choices, RULERS, ["hub:level", "remote:level"])


def lose_the_querier(twins: Twins, choices: Random) -> AbstractContextManager[Hidden]:
    return without(twins, choices, [QUERIER], LEVEL_SERIES)


@contextmanager
def restart_a_scraper_without_discovery(twins: Twins, choices: Random) -> Iterator[Hidden]:
    name = choices.choice(SCRAPERS)
    joins = twins.norn.log(name).count("joined the cluster")
    with without(twins, choices, [name]):
        twins.world.blind_scraper = name
    twins.norn.wait(f"{name} to join", lambda: twins.norn.log(name).count("joined the cluster") > joins)
    yield ()
    twins.world.blind_scraper = None


@contextmanager
def cut_off_the_agent(twins: Twins, choices: Random) -> Iterator[Hidden]:
    twins.agent_link.cut()
    yield ["spoke"]
    twins.agent_link.restore()


@contextmanager
def cut_off_the_other_cluster(twins: Twins, choices: Random) -> Iterator[Hidden]:
    twins.cluster_link.cut()
    yield ["remote", "remote:level"]
    twins.cluster_link.restore()


SCRAPER_FAULTS: list[Fault] = [lose_a_scraper, restart_a_scraper_without_discovery]
FAULTS: list[Fault] = [
    lose_a_scraper,
    lose_a_ruler,
    lose_all_rulers,
    lose_the_querier,
    restart_a_scraper_without_discovery,
    cut_off_the_agent,
    cut_off_the_other_cluster,
]
