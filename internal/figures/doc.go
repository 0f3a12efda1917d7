// Package figures reports the results of benchmarks. It shows each measured value (a figure) with its baseline and its
// goal, as a table and as JSON. It also records the machine and its load.
//
// In strict mode, a benchmark fails if it misses a goal. Otherwise the report only shows the missed goal.
package figures
