// Checks a history of API requests with Porcupine, and prints Ok, Illegal or Unknown for each job as JSON.
// For each Illegal job, it writes the timeline JOB.html beside the history.
package main

import (
	"encoding/json"
	"flag"
	"log"
	"os"
	"path/filepath"
	"time"

	"github.com/anishathalye/porcupine"
)

func main() {
	timeout := flag.Duration("timeout", 2*time.Minute, "time limit for each job")
	flag.Parse()
	if flag.NArg() != 1 {
		log.Fatal("usage: checker [-timeout DURATION] HISTORY.json")
	}
	file, err := os.Open(flag.Arg(0))
	must(err)
	decoder := json.NewDecoder(file)
	decoder.DisallowUnknownFields()
	var history []request
	must(decoder.Decode(&history))

	byJob := map[string][]request{}
	for _, r := range history {
		byJob[r.Job] = append(byJob[r.Job], r)
	}
	results := map[string]porcupine.CheckResult{}
	for name, requests := range byJob {
		result, info := porcupine.CheckOperationsVerbose(model, operations(requests), *timeout)
		results[name] = result
		if result == porcupine.Illegal {
			must(porcupine.VisualizePath(model, info, filepath.Join(filepath.Dir(file.Name()), name+".html")))
		}
	}
	must(json.NewEncoder(os.Stdout).Encode(results))
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
