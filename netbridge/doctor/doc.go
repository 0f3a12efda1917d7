// Package doctor checks that one machine is set up for the pod network. The agent can be running or not.
//
// # Contract
//
// The results use the types of package report. The checks leave no changes behind. They create one test device and
// delete it immediately. To test a token's permissions, they send writes that cannot change any data.
//
// Functions whose names start with "inspect" collect facts. Functions whose names start with "check" are pure, and turn
// the facts into results. The package checks only what is visible from this machine.
package doctor
