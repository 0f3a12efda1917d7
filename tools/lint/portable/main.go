// Command portable checks that packages of a module compile for other platforms:
//
//	portable [-tests] DIRECTORY "PATTERN..." OS/ARCH...
//
// It only checks types. That takes seconds, whereas a build for another platform compiles all dependencies again.
package main

import (
	"flag"
	"fmt"
	"os"
	"strings"

	"golang.org/x/tools/go/packages"
)

func main() {
	tests := flag.Bool("tests", false, "also check the tests")
	flag.Parse()
	failed := false
	for _, platform := range flag.Args()[2:] {
		system, arch, _ := strings.Cut(platform, "/")
		loaded, err := packages.Load(&packages.Config{
			// With NeedSyntax and NeedDeps, Load reads the source of all packages, and compiles nothing.
			Mode: packages.LoadImports | packages.NeedTypes | packages.NeedSyntax | packages.NeedDeps,
			Dir:  flag.Arg(0), Tests: *tests,
			Env: append(os.Environ(), "GOOS="+system, "GOARCH="+arch, "CGO_ENABLED=0"),
		}, strings.Fields(flag.Arg(1))...)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		if err != nil || packages.PrintErrors(loaded) > 0 {
			fmt.Fprintf(os.Stderr, "%s does not compile for %s\n", flag.Arg(1), platform)
			failed = true
		}
	}
	if failed {
		os.Exit(1)
	}
}
