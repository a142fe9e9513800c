//! A tenant at each limit of its share of the master.

use super::TIMEOUT;
use super::generator::{Generator, LARGEST_VALUE};
use super::kubeconfig::Kubeconfig;
use super::shapes::{self, Shape};
use super::testbed::{NOISY, Testbed};
use super::user::{Stream, User, list_at};
use anyhow::{Context, Result, bail, ensure};
use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Arc;

/// More of the largest ConfigMaps than the tenant's share of the store can hold.
const FILLERS: usize = 50;
const MAX_LOG_SEARCHES: usize = 4;
const MAX_WATCHES: usize = 256;
const LARGE_WATCHES: usize = 40;
/// More than the users' priority level has seats.
const STALLED_REQUESTS: usize = 80;

/// Requests or responses that stay open until they are dropped.
type Held = Vec<Box<dyn Send>>;

pub fn largest_objects(testbed: &Testbed) -> Result<()> {
    let mut shapes = shapes::all();
    let generated: BTreeSet<String> = shapes.iter().map(|shape| shape.resource.to_owned()).collect();
    let editable = editable_resources(&testbed.admin)?;
    let difference: Vec<&String> = editable.symmetric_difference(&generated).collect();
    ensure!(difference.is_empty(), "the shapes and the role edit differ in {difference:?}");

    let mut generator = Generator::seeded()?;
    generator.shuffle(&mut shapes);
    for shape in &shapes {
        let created = create_largest(&testbed.noisy, &mut generator, shape);
        created.with_context(|| format!("{}/{}", shape.resource, shape.name))?;
    }

    let scale = json!({ "spec": { "replicas": i32::MAX } });
    for (resource, name) in [("replicasets.apps", "rs"), ("statefulsets.apps", "sts"), ("deployments.apps", "deploy")] {
        testbed.noisy.patch(resource, &format!("{name}/scale"), &scale)?;
    }
    Ok(())
}

/// The served resources that the role `edit` may create, as `PLURAL[.GROUP]`.
fn editable_resources(admin: &User) -> Result<BTreeSet<String>> {
    let role = admin.read("/apis/rbac.authorization.k8s.io/v1/clusterroles/edit")?;
    let rules = list_at(&role, "/rules")?;
    let served = admin.kubectl("api-resources -oname")?;

    let editable = served.lines().filter(|resource| rules.iter().any(|rule| allows_create(rule, resource)));
    Ok(editable.map(str::to_owned).collect())
}

fn allows_create(rule: &Value, resource: &str) -> bool {
    let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));

    [("verbs", "create"), ("apiGroups", group), ("resources", plural)]
        .into_iter()
        .all(|(field, item)| rule[field].as_array().is_some_and(|items| items.contains(&json!(item))))
}

/// Shrinks the object until it is accepted, at first in small steps, so that it ends just below the limit.
fn create_largest(user: &User, generator: &mut Generator, shape: &Shape) -> Result<()> {
    let Shape { resource, name, excessive_size, build } = *shape;
    let mut size = excessive_size;
    let mut percent = 94;

    loop {
        let response = user.try_create(resource, name, build(generator, size))?;
        if response.code == 201 {
            ensure!(size < excessive_size, "size {size} was not refused");
            println!("        {resource}/{name}: size {size}, {} bytes", response.body.to_string().len());
            return Ok(());
        }

        size = size * percent / 100;
        percent = (percent * percent / 100).max(50);
        ensure!(size > 0 && matches!(response.code, 403 | 413 | 422), "{response}");
    }
}

pub fn store(testbed: &Testbed) -> Result<()> {
    fill_store(&testbed.noisy, "fill")
}

fn fill_store(user: &User, prefix: &str) -> Result<()> {
    let mut generator = Generator::seeded()?;

    for index in 0..FILLERS {
        let response = user.try_create("configmaps", &format!("{prefix}-{index}"), generator.data(LARGEST_VALUE))?;
        if response.code != 201 {
            return response.expect_refusal(507, &format!("tenant {NOISY}"));
        }
    }
    bail!("the tenant stored more than its share")
}

pub fn log_searches(testbed: &Testbed) -> Result<Held> {
    let own_namespace = format!("/raftsman/v1/logs?namespace={NOISY}&follow=true");
    let held = open_until_refused(&testbed.noisy, &own_namespace, MAX_LOG_SEARCHES)?;

    // A search that names no namespace counts against the same share.
    open_until_refused(&testbed.noisy, "/raftsman/v1/logs?follow=true", 0)?;
    Ok(held)
}

pub fn watches(testbed: &Testbed) -> Result<Held> {
    let noisy = &testbed.noisy;
    fill_store(noisy, "watched")?;

    // Nobody reads these, so their initial events stay in the master.
    let mut held = Held::new();
    for _ in 0..LARGE_WATCHES {
        match noisy.open_stream(&format!("{}?watch=true", noisy.collection("configmaps")))? {
            Stream::Open(watch) => held.push(watch),
            Stream::Refused(response) => response.expect_refusal(429, &format!("tenant {NOISY}"))?,
        }
    }

    let empty = format!("{}?watch=true&fieldSelector=metadata.name%3Dnone", noisy.collection("secrets"));
    held.extend(open_until_refused(noisy, &empty, MAX_WATCHES)?);
    Ok(held)
}

fn open_until_refused(user: &User, path: &str, limit: usize) -> Result<Held> {
    let mut held = Held::new();

    while held.len() <= limit {
        match user.open_stream(path)? {
            Stream::Open(stream) => held.push(stream),
            Stream::Refused(response) => {
                return response.expect_refusal(429, &format!("tenant {NOISY}")).map(|()| held);
            }
        }
    }
    bail!("{path}: more than {limit} are open")
}

/// Begins POSTs whose bodies never arrive, in the tenant's namespace and outside it.
pub fn stalled_bodies(testbed: &Testbed) -> Result<Held> {
    let kubeconfig = Kubeconfig::read(&testbed.cluster)?;
    let server = kubeconfig.server()?;
    let tls = Arc::new(kubeconfig.tls()?);

    let mut held = Held::new();
    for path in [&testbed.noisy.collection("configmaps"), "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"] {
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: {server}\r\nImpersonate-User: {NOISY}\r\nContent-Length: 100\r\n\r\n"
        );

        for _ in 0..STALLED_REQUESTS {
            let socket = TcpStream::connect_timeout(&server, TIMEOUT)?;
            socket.set_read_timeout(Some(TIMEOUT))?;

            let mut stream = StreamOwned::new(ClientConnection::new(Arc::clone(&tls), server.ip().into())?, socket);
            stream.write_all(head.as_bytes())?;
            stream.flush()?;
            held.push(Box::new(stream));
        }
    }

    Ok(held)
}
