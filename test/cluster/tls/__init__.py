"""The option `tls`: what crosses the network, clients, certificates, and turning it on."""
