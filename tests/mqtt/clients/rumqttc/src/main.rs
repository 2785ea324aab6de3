//! rumqttc, with the arguments and commands that interop.py describes.

use std::error::Error;
use std::sync::mpsc::sync_channel;
use std::{env, io, thread};

use rumqttc::Outgoing;

type Outcome = Result<(), Box<dyn Error>>;

const HOST: &str = "127.0.0.1";
const QUEUE: usize = 100;
/// As long as interop.py waits. On a busy machine the check of a password can take more than the default of 5 s.
const CONNECT_S: u64 = 30;

struct Login {
    identifier: String,
    password: String,
    session_s: u32,
    will: String,
}

/// The two versions have types of the same names, but no trait in common.
macro_rules! adapter {
    () => {
        pub fn run(login: Login) -> Outcome {
            let (client, mut connection) = Client::new(options(&login, 0), QUEUE);
            let (ports, next_port) = sync_channel(1);
            thread::spawn(move || {
                for port in next_port {
                    aim(&mut connection.eventloop, options(&login, port));
                    for event in connection.iter() {
                        match event {
                            Ok(event) => print(event),
                            Err(why) => {
                                println!("lost {why}");
                                break;
                            }
                        }
                    }
                }
            });
            println!("started");
            for line in io::stdin().lines() {
                match line?.split(' ').collect::<Vec<_>>().as_slice() {
                    ["connect", port, filters @ ..] => {
                        ports.send(port.parse()?)?;
                        for filter in filters {
                            client.subscribe(*filter, QoS::ExactlyOnce)?;
                        }
                    }
                    ["publish", topic, level, retain, payloads @ ..] => {
                        let levels = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
                        let qos = levels[level.parse::<usize>()?];
                        for payload in payloads {
                            client.publish(*topic, qos, *retain == "1", payload.to_string())?;
                        }
                    }
                    words => return Err(format!("no such command: {words:?}").into()),
                }
            }
            Ok(())
        }

        fn print(event: Event) {
            match event {
                Event::Incoming(Packet::ConnAck(answer)) => {
                    println!("connected {}", u8::from(answer.session_present));
                }
                Event::Incoming(Packet::SubAck(answer)) => match answer.return_codes.as_slice() {
                    [SubscribeReasonCode::Success(qos)] => println!("subscribed {}", *qos as u8),
                    codes => println!("refused {codes:?}"),
                },
                Event::Incoming(Packet::Publish(message)) => println!(
                    "message {} {} {} {}",
                    String::from_utf8_lossy(message.topic.as_ref()),
                    message.qos as u8,
                    u8::from(message.retain),
                    String::from_utf8_lossy(&message.payload),
                ),
                // A message with QoS 0 has no packet identifier.
                Event::Incoming(Packet::PubAck(_) | Packet::PubComp(_))
                | Event::Outgoing(Outgoing::Publish(0)) => println!("published"),
                _ => {}
            }
        }
    };
}

mod version_3 {
    use rumqttc::{
        Client, Event, EventLoop, LastWill, MqttOptions, Packet, QoS, SubscribeReasonCode,
    };

    use super::*;

    fn options(login: &Login, port: u16) -> MqttOptions {
        let mut options = MqttOptions::new(&login.identifier, HOST, port);
        options
            .set_credentials("admin", &login.password)
            .set_clean_session(login.session_s == 0)
            .set_last_will(LastWill::new(&login.will, "gone", QoS::AtLeastOnce, false));
        options
    }

    fn aim(events: &mut EventLoop, options: MqttOptions) {
        events.mqtt_options = options;
        events.network_options.set_connection_timeout(CONNECT_S);
    }

    adapter!();
}

mod version_5 {
    use rumqttc::v5::mqttbytes::QoS;
    use rumqttc::v5::mqttbytes::v5::{LastWill, Packet, SubscribeReasonCode};
    use rumqttc::v5::{Client, Event, EventLoop, MqttOptions};

    use super::*;

    fn options(login: &Login, port: u16) -> MqttOptions {
        let mut options = MqttOptions::new(&login.identifier, HOST, port);
        options
            .set_credentials("admin", &login.password)
            .set_clean_start(login.session_s == 0)
            .set_session_expiry_interval(Some(login.session_s))
            .set_last_will(LastWill::new(&login.will, "gone", QoS::AtLeastOnce, false, None));
        options
    }

    fn aim(events: &mut EventLoop, options: MqttOptions) {
        events.options = options;
        events.options.set_connection_timeout(CONNECT_S);
    }

    adapter!();
}

fn main() -> Outcome {
    let Ok([_, version, identifier, session_s, will]) =
        <[String; 5]>::try_from(env::args().collect::<Vec<_>>())
    else {
        return Err("expected VERSION IDENTIFIER SESSION WILL".into());
    };
    let password = env::var("QUORATE_PASSWORD")?;
    let login = Login { identifier, password, session_s: session_s.parse()?, will };
    if version == "5" { version_5::run(login) } else { version_3::run(login) }
}
