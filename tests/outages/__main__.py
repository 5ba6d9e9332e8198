"""Print the generated history of a lone cluster's applications and problems. See CONTRIBUTING.md."""

import argparse
import logging

from tests.outages.histories import draw, run_history

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("seed", type=int)
logging.basicConfig(level=logging.ERROR)
print(*run_history(*draw(parser.parse_args().seed)), sep="\n")
