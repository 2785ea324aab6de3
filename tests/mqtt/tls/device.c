/* A device with mbedTLS 2 and TLS 1.2. It subscribes to a name, publishes a long message there, and checks that the
 * message returns in records of at most RECORD_BYTES. It prints the TLS version and the cipher suite.
 *
 * usage: device PORT CA_FILE CIPHER_SUITE RECORD_BYTES USER PASSWORD */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <mbedtls/ctr_drbg.h>
#include <mbedtls/entropy.h>
#include <mbedtls/error.h>
#include <mbedtls/net_sockets.h>
#include <mbedtls/ssl.h>

enum { PAYLOAD_BYTES = 10000, BODY_BYTES_MAX = 16000, TIMEOUT_MS = 60000 };
enum { CONNECT = 0x10, CONNACK = 0x20, PUBLISH = 0x30, SUBSCRIBE = 0x82, SUBACK = 0x90, DISCONNECT = 0xe0 };

typedef struct {
    unsigned char bytes[BODY_BYTES_MAX];
    size_t length;
} Body;

static mbedtls_ssl_context tls;
static size_t record_bytes_max;

static void require(int holds, const char *problem) {
    if (!holds) {
        fprintf(stderr, "%s\n", problem);
        exit(1);
    }
}

/* The result of a library call, unless it is an error. */
static size_t checked(int result, const char *step) {
    if (result < 0) {
        char text[256];
        mbedtls_strerror(result, text, sizeof text);
        fprintf(stderr, "%s: %s\n", step, text);
        exit(1);
    }
    return (size_t)result;
}

static void write_all(const unsigned char *bytes, size_t length) {
    for (size_t done = 0; done < length;) {
        done += checked(mbedtls_ssl_write(&tls, bytes + done, length - done), "write");
    }
}

static void read_all(unsigned char *bytes, size_t length) {
    for (size_t done = 0; done < length;) {
        size_t count = checked(mbedtls_ssl_read(&tls, bytes + done, length - done), "read");
        require(count > 0, "the node has closed the connection");
        /* A read takes from one record, and the rest of that record remains available. */
        require(count + mbedtls_ssl_get_bytes_avail(&tls) <= record_bytes_max, "a record is too long");
        done += count;
    }
}

static void put(Body *body, const void *bytes, size_t length) {
    require(body->length + length <= BODY_BYTES_MAX, "a packet is too long");
    memcpy(body->bytes + body->length, bytes, length);
    body->length += length;
}

static void put_text(Body *body, const char *text) {
    size_t length = strlen(text);
    unsigned char prefix[] = {(unsigned char)(length >> 8), (unsigned char)length};
    put(body, prefix, sizeof prefix);
    put(body, text, length);
}

static void send_packet(unsigned char first, const Body *body) {
    unsigned char head[] = {first, body->length & 127, (unsigned char)(body->length >> 7)};
    int is_long = body->length > 127;
    head[1] |= is_long ? 128 : 0;
    write_all(head, is_long ? 3 : 2);
    write_all(body->bytes, body->length);
}

static void expect_packet(unsigned char first, const void *bytes, size_t length, const char *problem) {
    static unsigned char found[BODY_BYTES_MAX];
    unsigned char head[3] = {0};
    read_all(head, 2);
    if (head[1] & 128) {
        read_all(head + 2, 1);
    }
    require(head[0] == first && (size_t)((head[1] & 127) | head[2] << 7) == length, problem);
    read_all(found, length);
    require(memcmp(found, bytes, length) == 0, problem);
}

static void converse(const char *user, const char *password) {
    static Body login, filter, message, nothing;
    put_text(&login, "MQTT");
    /* Version 3.1.1, a clean session with a user name and a password, and no Keep Alive. */
    put(&login, "\x04\xc2\x00\x00", 4);
    put_text(&login, "");
    put_text(&login, user);
    put_text(&login, password);
    send_packet(CONNECT, &login);
    expect_packet(CONNACK, "\x00\x00", 2, "CONNECT was refused");

    put(&filter, "\x00\x01", 2);
    put_text(&filter, "devices/lamp");
    put(&filter, "\x00", 1);
    send_packet(SUBSCRIBE, &filter);
    expect_packet(SUBACK, "\x00\x01\x00", 3, "SUBSCRIBE was refused");

    put_text(&message, "devices/lamp");
    for (int number = 0; number < PAYLOAD_BYTES; number++) {
        unsigned char byte = (unsigned char)(number % 251);
        put(&message, &byte, 1);
    }
    send_packet(PUBLISH, &message);
    expect_packet(PUBLISH, message.bytes, message.length, "another message has arrived");
    send_packet(DISCONNECT, &nothing);
}

int main(int count, char **arguments) {
    require(count == 7, "usage: device PORT CA_FILE CIPHER_SUITE RECORD_BYTES USER PASSWORD");
    int suites[] = {mbedtls_ssl_get_ciphersuite_id(arguments[3]), 0};
    require(suites[0] != 0, "the cipher suite is unknown");
    record_bytes_max = strtoul(arguments[4], NULL, 10);

    mbedtls_entropy_context entropy;
    mbedtls_ctr_drbg_context generator;
    mbedtls_entropy_init(&entropy);
    mbedtls_ctr_drbg_init(&generator);
    checked(mbedtls_ctr_drbg_seed(&generator, mbedtls_entropy_func, &entropy, NULL, 0), "seed");

    mbedtls_x509_crt authority;
    mbedtls_x509_crt_init(&authority);
    checked(mbedtls_x509_crt_parse_file(&authority, arguments[2]), "CA file");

    mbedtls_ssl_config config;
    mbedtls_ssl_config_init(&config);
    checked(mbedtls_ssl_config_defaults(&config, MBEDTLS_SSL_IS_CLIENT, MBEDTLS_SSL_TRANSPORT_STREAM,
                                        MBEDTLS_SSL_PRESET_DEFAULT),
            "defaults");
    mbedtls_ssl_conf_max_version(&config, MBEDTLS_SSL_MAJOR_VERSION_3, MBEDTLS_SSL_MINOR_VERSION_3);
    mbedtls_ssl_conf_authmode(&config, MBEDTLS_SSL_VERIFY_REQUIRED);
    mbedtls_ssl_conf_ca_chain(&config, &authority, NULL);
    mbedtls_ssl_conf_ciphersuites(&config, suites);
    mbedtls_ssl_conf_rng(&config, mbedtls_ctr_drbg_random, &generator);
    mbedtls_ssl_conf_read_timeout(&config, TIMEOUT_MS);

    mbedtls_net_context network;
    mbedtls_net_init(&network);
    checked(mbedtls_net_connect(&network, "127.0.0.1", arguments[1], MBEDTLS_NET_PROTO_TCP), "connect");
    mbedtls_ssl_init(&tls);
    checked(mbedtls_ssl_setup(&tls, &config), "setup");
    checked(mbedtls_ssl_set_hostname(&tls, "localhost"), "host name");
    mbedtls_ssl_set_bio(&tls, &network, mbedtls_net_send, NULL, mbedtls_net_recv_timeout);
    checked(mbedtls_ssl_handshake(&tls), "handshake");

    converse(arguments[5], arguments[6]);
    printf("%s %s\n", mbedtls_ssl_get_version(&tls), mbedtls_ssl_get_ciphersuite(&tls));
    return 0;
}
