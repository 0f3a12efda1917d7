// Command methods limits the number of methods of each type, without those in tests:
//
//	methods LIST-FILE DIRECTORY
//
// The file has a line with the name and the number of each type that is above the limit. The number must be exact, so
// a type that has shrunk cannot grow back.
package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
)

const limit = 60

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: methods LIST-FILE DIRECTORY")
		os.Exit(2)
	}
	list, listErr := os.ReadFile(os.Args[1])
	counts, err := count(os.DirFS(os.Args[2]))
	if err := errors.Join(listErr, err, check(counts, string(list))); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// count returns the numbers by "DIRECTORY.TYPE". A method with a version for each platform counts once.
func count(root fs.FS) (map[string]int, error) {
	counts, seen := map[string]int{}, map[[2]string]bool{}
	return counts, fs.WalkDir(root, ".", func(file string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && file != "." && (e.Name()[0] == '.' || e.Name() == "testdata" || file == "bin" || file == "dist"):
			return fs.SkipDir
		case e.IsDir() || !strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(root, file)
		if err != nil {
			return err
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), file, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, d := range parsed.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Recv != nil {
				name, _, _ := strings.Cut(strings.TrimPrefix(types.ExprString(f.Recv.List[0].Type), "*"), "[")
				if key := [2]string{path.Dir(file) + "." + name, f.Name.Name}; !seen[key] {
					seen[key] = true
					counts[key[0]]++
				}
			}
		}
		return nil
	})
}

func check(counts map[string]int, list string) error {
	var errs []error
	listed := map[string]int{}
	for line := range strings.Lines(list) {
		var name string
		var n int
		if strings.HasPrefix(line, "#") {
			continue
		} else if _, err := fmt.Sscan(line, &name, &n); err != nil {
			return fmt.Errorf("the line %q needs a type and a number", line)
		}
		if listed[name] = n; counts[name] <= limit {
			errs = append(errs, fmt.Errorf("%s is within the limit now: remove it from the list", name))
		} else if counts[name] < n {
			errs = append(errs, fmt.Errorf("%s has only %d methods now: lower its number in the list", name, counts[name]))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		if most := max(limit, listed[name]); counts[name] > most {
			errs = append(errs, fmt.Errorf("%s has %d methods, and may have %d: give the new work a type of its own",
				name, counts[name], most))
		}
	}
	return errors.Join(errs...)
}
