// Package report prints the results of preflight checks as text and as JSON.
//
// # Contract
//
// A check has one of these results:
//
//   - ok
//   - warn: a feature that some pods need will not work.
//   - fail: pods are at risk, or will not start.
//   - unknown: the check could not run. The report shows a command for a manual check.
//
// If a check is not ok, the report describes the effect of the problem. It also shows a command or setting that fixes
// the problem.
package report
