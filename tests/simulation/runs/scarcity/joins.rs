//! Nodes that join a cluster while their disk is full or their look-ups of host names are slow.

use std::time::Duration;

use quorate::domain::command::{Command, SetMemberRole};
use quorate::domain::node::members::MemberRole;

use crate::dice::Dice;
use crate::slowness::{shape, until};
use crate::world::{Machine, NameServer, Pace, Seeds, Shape, World, turn};

const PATIENCE: Duration = Duration::from_secs(60);
/// Long enough for a node to store what it has learned.
const PAUSE: Duration = Duration::from_secs(3);

fn start(world: &mut World, place: usize) {
    world.machines[place].start(world.plan, &world.recorder);
}

fn all_serve(machines: &[Machine]) -> bool {
    machines.iter().all(|machine| machine.running().is_some())
}

/// The number of members that a serving node has recorded.
fn members(machine: &Machine) -> Option<usize> {
    let view = machine.running()?.replication.view();
    Some(view.configuration().members().iter().count())
}

#[test]
fn a_node_whose_disk_fills_up_while_it_joins_waits_for_space() {
    turn(1, Shape { nodes: 4, ..shape(Pace::fast()) }, async |mut world: World| {
        start(&mut world, 3);
        tokio::time::sleep(PAUSE).await;
        world.machines[3].set_full(true);
        world.start_all();
        until(PATIENCE, || members(&world.machines[0]) == Some(4)).await.expect("it is recorded");
        tokio::time::sleep(PAUSE).await;
        assert_eq!(world.machines[3].ended(), None);
        world.machines[3].set_full(false);
        until(PATIENCE, || all_serve(&world.machines)).await.expect("it serves");
    });
}

#[test]
fn a_removed_node_with_slow_look_ups_joins_anew_at_its_first_start() {
    turn(1, Shape { seeds: Seeds::First, ..shape(Pace::fast()) }, async |mut world: World| {
        let names = |seconds| Some(NameServer::new(Duration::from_secs(seconds), Dice::new(1)));
        world.machines.iter_mut().for_each(|machine| machine.names = names(0));
        world.start_all();
        until(PATIENCE, || all_serve(&world.machines)).await.expect("the cluster forms");
        tokio::time::sleep(PAUSE).await;
        let node = world.machines[2].running().unwrap().replication.member().id;
        let role = Some(MemberRole::Leaving);
        let leave = Command::SetMemberRole(SetMemberRole { node, role, asked_by: None });
        world.machines[2].kill();
        tokio::time::sleep(PAUSE).await;
        let first = world.machines[0].running().unwrap().replication;
        let host = world.machines[0].host().unwrap().clone();
        host.attach(first.propose(&leave, PATIENCE)).await.unwrap();
        drop(first);
        until(PATIENCE, || members(&world.machines[0]) == Some(2)).await.expect("it is removed");
        tokio::time::sleep(PAUSE).await;
        // After a restart the members no longer dial the removed node.
        world.machines[..2].iter_mut().for_each(Machine::kill);
        tokio::time::sleep(PAUSE).await;
        (0..2).for_each(|place| start(&mut world, place));
        until(PATIENCE, || all_serve(&world.machines[..2])).await.expect("the members serve");

        world.machines[2].names = names(15);
        start(&mut world, 2);
        let returning = &world.machines[2];
        until(PATIENCE, || returning.running().is_some() || returning.ended().is_some()).await;
        assert_eq!(returning.ended(), None);
        assert_ne!(returning.running().expect("it serves").replication.member().id, node);
    });
}
