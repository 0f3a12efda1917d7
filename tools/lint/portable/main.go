// Command portable checks that the package in a directory compiles for other platforms:
//
//	portable DIRECTORY OS/ARCH...
//
// It only checks types. That takes seconds, whereas a build for another platform compiles all dependencies again.
package main

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/tools/go/packages"
)

func main() {
	failed := false
	for _, platform := range os.Args[2:] {
		system, arch, _ := strings.Cut(platform, "/")
		loaded, err := packages.Load(&packages.Config{
			// With NeedSyntax and NeedDeps, Load reads the source of all packages, and compiles nothing.
			Mode: packages.LoadImports | packages.NeedTypes | packages.NeedSyntax | packages.NeedDeps,
			Dir:  os.Args[1], Env: append(os.Environ(), "GOOS="+system, "GOARCH="+arch, "CGO_ENABLED=0"),
		}, ".")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		if err != nil || packages.PrintErrors(loaded) > 0 {
			fmt.Fprintf(os.Stderr, "%s does not compile for %s\n", os.Args[1], platform)
			failed = true
		}
	}
	if failed {
		os.Exit(1)
	}
}
