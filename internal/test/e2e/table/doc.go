// Package table tests tables, transactions (Update, View and Process) and the typed API.
// It uses the public API and contains only tests.
package table
