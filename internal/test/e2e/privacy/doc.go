// Package privacy tests what the files of a Log reveal. The tests of erasure write random markers, and search all files for
// them. Those of encrypted directories check what reaches the disk, wrong keys, rotation and conversion.
//
// The tests of power loss, the torture and the matrix of damaged files run encrypted with LEAT_ENCRYPT=1; see testenv.Keys.
package privacy
