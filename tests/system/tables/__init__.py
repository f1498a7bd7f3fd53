"""Scans with pandas, Polars, DuckDB, Dask and Parquet, on real nodes."""
