// This program prints the global state of its process. The test adds imports to it.
package main

import (
	"crypto/rand"
	"crypto/sha256"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"reflect"
	"runtime"
	"runtime/debug"
	"slices"
	"time"
)

// use is replaced in a program that imports the root package.
var use = func() {}

func main() {
	fmt.Println("goroutines", runtime.NumGoroutine())
	use()
	fmt.Printf("log %T %v %d %q\n", log.Writer(), log.Writer() == os.Stderr, log.Flags(), log.Prefix())
	fmt.Printf("slog %T %v\n", slog.Default().Handler(), slog.SetLogLoggerLevel(0))
	flag.VisitAll(func(f *flag.Flag) { fmt.Println("flag", f.Name) })
	for _, route := range routes() {
		fmt.Println("route", route)
	}
	t := http.DefaultTransport.(*http.Transport)
	fmt.Println("http", *http.DefaultClient, t.MaxIdleConns, t.MaxIdleConnsPerHost, t.IdleConnTimeout, t.TLSClientConfig == nil)
	fmt.Println("resolver", net.DefaultResolver.PreferGo, net.DefaultResolver.Dial == nil)
	fmt.Println("runtime", runtime.GOMAXPROCS(0), debug.SetGCPercent(100), debug.SetMemoryLimit(-1), debug.SetMaxThreads(10000),
		debug.SetMaxStack(1<<28), runtime.SetMutexProfileFraction(-1))
	dir, err := os.Getwd()
	fmt.Printf("process %s %v %v %T %x\n", dir, err, time.Local, rand.Reader, sha256.Sum256(fmt.Append(nil, os.Environ())))
}

// routes returns the patterns of http.DefaultServeMux, which has no method that lists them.
func routes() (all []string) {
	add := func(patterns reflect.Value) {
		for _, p := range patterns.Seq2() {
			all = append(all, p.Elem().FieldByName("str").String())
		}
	}
	index := reflect.ValueOf(http.DefaultServeMux).Elem().FieldByName("index")
	add(index.FieldByName("multis"))
	for _, patterns := range index.FieldByName("segments").Seq2() {
		add(patterns)
	}
	slices.Sort(all)
	return slices.Compact(all)
}
