// Package figures reports the results of benchmarks. For each measured value (a figure), it shows the baseline and
// the goal, as a table and as JSON, and also the machine and its load.
//
// With strict goals, a benchmark fails if it misses a goal. Otherwise the report only shows the missed goal.
package figures
