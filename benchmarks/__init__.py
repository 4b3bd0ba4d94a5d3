"""The parts of benchmarks/run. Start reading at `main`."""
