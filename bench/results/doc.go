// Command results runs the workloads of RESULTS.md and rewrites the tables of that page and of the
// repository's README.md. Run it in the bench directory, on an idle machine:
//
//	go run ./results                 # everything; the same as make results
//	go run ./results -only ^kafka/   # rerun one section, and keep the other samples
//	go run ./results -render         # rewrite the tables from the saved samples
//	go run ./results -short          # smoke test; writes copies of the pages to samples/short
//
// A workload is a set of Go benchmarks, which run in rotating order, or one run of ../wire. The
// output of each benchmark is saved in the directory samples, in Go's benchmark format. Its file
// ends in .partial until every round has succeeded, and then in .txt. Only the .txt files are read,
// so a benchmark that failed or timed out appears in the tables as "failed", and the run continues.
package main
