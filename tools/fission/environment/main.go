// Command environment is a runtime for Fission's functions, with version 1 of its interface. A function is a text. A
// call returns that text, with its environment variables expanded.
package main

import (
	"io"
	"log"
	"net/http"
	"os"
)

// function is where Fission's fetcher, the pod's other container, puts the function.
const function = "/userfunc/user"

func main() {
	// This also answers the fetcher's request to /specialize, which must fail if the function cannot be loaded.
	log.Fatal(http.ListenAndServe(":8888", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		text, err := os.ReadFile(function)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_, _ = io.WriteString(w, os.ExpandEnv(string(text)))
	})))
}
