// Package compose holds the test that docker-compose.yaml works: it runs the commands of the manual with a container
// engine, and then starts a Cluster. There is nothing here to import.
//
// As root the test starts an engine of its own, in a network namespace and with its data in a temporary directory. It
// makes the images that it would otherwise pull from programs of this machine, and leaves a running engine alone.
// Otherwise it uses the engine that the docker command would.
package compose
