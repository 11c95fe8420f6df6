// Package statelog logs what lasts, such as a node that cannot be reached: once when it
// begins and once when it ends, with how long and how often, however many times a loop
// meets it in between.
package statelog
