"""Solves the programs that `planet export` wrote, with HiGHS (`pip install highspy`), and prints the lines of optima.txt.

Usage: optima.py SECONDS FILE...
"""

import sys
from pathlib import Path

import highspy

for file in sys.argv[2:]:
    solver = highspy.Highs()
    # Presolve would remove the sums of replicas, which are what is best branched on.
    options = {"output_flag": False, "threads": 1, "presolve": "off", "mip_rel_gap": 0.001, "time_limit": float(sys.argv[1])}
    for name, value in options.items():
        solver.setOptionValue(name, value)
    solver.readModel(file)
    solver.run()
    result = solver.getInfo()
    print(f"{Path(file).stem} {result.mip_dual_bound:.3f} {result.objective_function_value:.3f}", flush=True)
