// Package figures reports the results of benchmarks, as a table and as JSON. A figure is one measured value, with its
// baseline and its goal. The report also shows the machine's CPU count, memory and load average.
//
// In strict mode, a benchmark fails if it misses a goal. Otherwise the report only shows the missed goal.
package figures
