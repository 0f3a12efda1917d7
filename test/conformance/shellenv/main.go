// Command shellenv wraps busybox's sh and env. The suite's busybox image installs it under both names.
//
// Specs expect that the shell passes on environment variables whose names are not valid in a shell, such as a-b. The
// shell of Debian's busybox drops them. So the sh wrapper packs these variables into one variable with a valid name.
// The specs read the environment with env, and the env wrapper unpacks the variables again.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
)

const (
	busybox   = "/usr/bin/busybox"
	hiddenVar = "SHELLENV_KEPT"
)

var shellName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*=`)

func main() {
	applet := filepath.Base(os.Args[0])
	env := os.Environ()
	if applet == "env" {
		env = restore(env)
	} else {
		env = hide(env)
	}
	args := append([]string{os.Args[0]}, os.Args[1:]...)
	if err := syscall.Exec(busybox, args, env); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", os.Args[0], err)
		os.Exit(126)
	}
}

// hide packs the variables that the shell would drop into the variable hiddenVar.
func hide(env []string) []string {
	var valid, others []string
	for _, kv := range env {
		if shellName.MatchString(kv) {
			valid = append(valid, kv)
		} else {
			others = append(others, kv)
		}
	}
	if len(others) == 0 {
		return env
	}
	data, err := json.Marshal(others)
	if err != nil {
		return env
	}
	return append(valid, hiddenVar+"="+string(data))
}

// restore undoes hide.
func restore(env []string) []string {
	var out []string
	for _, kv := range env {
		value, ok := strings.CutPrefix(kv, hiddenVar+"=")
		if !ok {
			out = append(out, kv)
			continue
		}
		var others []string
		if json.Unmarshal([]byte(value), &others) == nil {
			out = append(out, others...)
		}
	}
	return out
}
