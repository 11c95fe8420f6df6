// Package encrypt tests encrypted directories: what reaches the disk, wrong keys, rotation and conversion.
//
// The tests of power loss, the torture and the matrix of damaged files run encrypted with LEAT_ENCRYPT=1; see testenv.Keys.
package encrypt
