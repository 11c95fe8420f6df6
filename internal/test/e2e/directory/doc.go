// Package directory tests how several processes use one data directory.
package directory
