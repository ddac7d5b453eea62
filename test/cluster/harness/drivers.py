"""The commands that run programs with PostgreSQL's drivers for Java and JavaScript. `.ci/deps` installs the drivers."""

from harness import ROOT

JARS = ["postgresql", "scram-client", "scram-common", "saslprep", "stringprep"]


def java(source):
    """Returns the command that compiles and runs a Java file with Debian's JDBC driver."""
    path = ":".join(f"/usr/share/java/{name}.jar" for name in JARS)
    # These two options suit a short run: they save most of the work of compiler and collector threads.
    options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
    return ["java", *options, "-Duser.timezone=UTC", "-Dfile.encoding=UTF-8", "-cp", path, source]


def node(source):
    """Returns the command that runs a JavaScript file with node-postgres."""
    return ["env", f"NODE_PATH={ROOT / 'build' / 'node' / 'node_modules'}", "TZ=UTC", "node", source]
