package main

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// job is the state of one job name. Version 0 means that the job does not exist.
type job struct {
	Version     int
	Description string
	Owner       string
}

// request is one entry of a history. history.py describes the fields.
type request struct {
	Client, Start, End int64
	Node, Job, Kind    string
	Version            int
	Field, Value       string
	Outcome            string
	Result             job
}

// ended is the operation after the last response, and the state from then on. Writes with an unknown
// outcome that never took effect are ordered after it. Allowing them to do nothing at any earlier point
// would accept the same histories, but double the search for each of them.
type ended struct{}

// apply returns the documented outcome of a request, and the job after it.
func apply(before job, r request) (string, job) {
	switch {
	case r.Kind == "read":
		return "ok", before
	case r.Kind != "create" && before.Version == 0:
		return "not_found", before
	case r.Version != before.Version:
		return "precondition_failed", before
	case r.Kind == "delete":
		return "ok", job{}
	case r.Field == "owner":
		return "ok", job{before.Version + 1, before.Description, r.Value}
	default:
		return "ok", job{before.Version + 1, r.Value, before.Owner}
	}
}

func step(state, input, _ any) (bool, any) {
	if state == (ended{}) || input == (ended{}) {
		return true, ended{}
	}
	r := input.(request)
	outcome, after := apply(state.(job), r)
	switch r.Outcome {
	case "unknown":
		return outcome == "ok", after
	case "ok", "stale":
		return outcome == "ok" && r.Result == after, after
	default:
		return outcome == r.Outcome, after
	}
}

func describe(input, _ any) string {
	r, isRequest := input.(request)
	if !isRequest {
		return "end"
	}
	call := r.Kind
	if r.Kind != "read" {
		call += fmt.Sprintf("(version %d, %s=%s)", r.Version, r.Field, r.Value)
	}
	return fmt.Sprintf("%s: %s -> %s %v", r.Node, call, r.Outcome, r.Result)
}

var model = porcupine.Model{Init: func() any { return job{} }, Step: step, DescribeOperation: describe}

// operations gives each request for one job the interval in which it may take effect.
func operations(requests []request) []porcupine.Operation {
	var all []porcupine.Operation
	add := func(r request, start, end int64) {
		all = append(all, porcupine.Operation{ClientId: int(r.Client), Input: r, Call: start, Return: end})
	}
	var last int64
	for _, r := range requests {
		if r.End > last {
			last = r.End
		}
	}
	firstStale := map[job]request{}
	for _, r := range requests {
		switch r.Outcome {
		case "unavailable": // It has no effect, so nothing explains a later read of its value.
		case "unknown":
			add(r, r.Start, last+2)
		case "stale":
			if first, found := firstStale[r.Result]; !found || r.End < first.End {
				firstStale[r.Result] = r
			}
		default:
			add(r, r.Start, r.End)
		}
	}
	for _, r := range firstStale { // A stale read returns any state that the job has had.
		add(r, 0, r.End)
	}
	return append(all, porcupine.Operation{Input: ended{}, Call: last + 1, Return: last + 1})
}
