// Package erase tests that deleted data leaves the files. The tests write random markers, and search all files for them.
package erase
