// Package kv has opaque handles for Pebble's types, which the store uses in its fields and method signatures.
//
// The compiler instantiates the generic methods of every type that a package can reach through fields and methods, even
// unexported ones. A field of type *pebble.DB would thus make each importer of the store compile about 1,000 of Pebble's
// functions again, which takes a second. The signature of a function is read only by its callers, so code that needs
// Pebble's own types is written as a function.
//
// A handle is the pointer of Pebble's value under another type, and so costs nothing. With an interface in its place,
// keys would escape to the heap. Only Pebble allocates the values: never declare a handle without the asterisk.
// Unless they say otherwise, the methods are Pebble's.
package kv
