// Package turn orders transactions that contend for table rows.
//
// A Claim names the rows that a transaction reads and writes. A Queue grants each claim a turn once
// all earlier claims that conflict with it have left. A claim is granted as a whole, so the waiters
// of one Queue cannot deadlock. A Keeper lets a node use one turn for several transactions.
//
// Turns are advisory: they make a conflict unlikely, and only the validation of a commit makes it
// safe. A turn may therefore expire, or be lost with a leader, at any time.
//
// A turn expires after 2 to 30 s, so a hung function or a dead node delays other transactions no longer than that.
package turn
