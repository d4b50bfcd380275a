// Package stored has the constants of the stored format: the suffixes of keys, and the bounds of a sliding window.
package stored
