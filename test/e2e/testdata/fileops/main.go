// Command fileops works on files, and prints what it sees. Each line is "DIRECTORY TOPIC: RESULT".
//
//	fileops alone SEED ROUNDS DIRECTORY...  random operations, and the calls that not all file systems have
//	fileops first|second DIRECTORY...       one of two writers that meet in each directory
package main

import (
	"fmt"
	"log"
	"os"
	"runtime/debug"
	"strconv"
)

func main() {
	debug.SetPanicOnFault(true)
	if role := os.Args[1]; role != "alone" {
		for _, dir := range os.Args[2:] {
			writer{dir, role == "first"}.run()
		}
		return
	}
	seed, rounds := get(strconv.ParseUint(os.Args[2], 10, 64)), get(strconv.ParseUint(os.Args[3], 10, 64))
	for _, dir := range os.Args[4:] {
		for n := range rounds {
			runRound(dir, seed, n)
		}
		tryCalls(dir)
	}
}

func report(dir, topic string, result any) { fmt.Printf("%s %s: %v\n", dir, topic, result) }

func must(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func get[T any](value T, err error) T {
	must(err)
	return value
}
