/** The client of Quorate, a persistent, clustered pub/sub server. */
module quorate {
    requires transitive com.fasterxml.jackson.databind;
    requires com.fasterxml.jackson.datatype.jdk8;
    requires com.fasterxml.jackson.datatype.jsr310;
    requires java.net.http;
    requires static transitive org.jspecify;

    exports quorate;
}
