// Package nocluster tests leat as built with the tag leat_nocluster. Run it with "make nocluster".
package nocluster
