// Package doctor checks that one machine is set up for the pod network. The agent can be running or not.
//
// # Contract
//
// The results use the types of package report. The checks leave no changes behind. They create one test device and
// delete it immediately. They test the permissions of tokens with writes that cannot succeed.
//
// Functions named inspect collect facts. Functions named check are pure, and turn the facts into checks.
// If a fact cannot be seen from this machine, there is no check for it.
package doctor
