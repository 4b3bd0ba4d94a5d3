//! The real library and both HTTP layers against scripted servers on loopback.
#![expect(clippy::disallowed_methods, reason = "the tests run servers")]

use crate::environment::Environment;
use crate::failure;
use crate::objects::Bucket;
use crate::provider::{BucketOptions, Connected, connect};
use crate::versioned::VersionedBucket;
use futures_util::TryStreamExt;
use object_store::aws::AmazonS3;
use object_store::{ObjectStore, ObjectStoreExt};
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const DIGITS: &str = "0123456789";

fn keys() -> Environment {
    Environment::parse("AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\nAWS_CONFIG_FILE=/dev/null")
        .unwrap()
}

fn options(endpoint: String) -> BucketOptions {
    let url = "s3://b".parse().unwrap();
    BucketOptions { url, endpoint: Some(endpoint), region: None, account: None, allow_http: true }
}

/// `answer` maps a request's head to a response. Requests must have no body.
async fn serve(answer: impl Fn(&str) -> String + Send + 'static) -> BucketOptions {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") && stream.read_buf(&mut head).await.unwrap() > 0 {}
            let response = answer(&String::from_utf8_lossy(&head));
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    options(endpoint)
}

/// A response whose body ends with the connection.
fn unsized_reply(status: u16, headers: &[&str], body: &str) -> String {
    format!(
        "HTTP/1.1 {status} X\r\n{}\r\n\r\n{body}",
        [headers, &["connection: close"]].concat().join("\r\n")
    )
}

fn reply(status: u16, headers: &[&str], body: &str) -> String {
    unsized_reply(status, &[headers, &[&format!("content-length: {}", body.len())]].concat(), body)
}

async fn client(answer: impl Fn(&str) -> String + Send + 'static) -> Bucket {
    Bucket::connect_with(serve(answer).await, keys()).await.unwrap()
}

async fn node(options: &BucketOptions) -> AmazonS3 {
    let Ok(Connected::S3(store, _)) = connect(options, &keys()).await else { panic!() };
    store
}

#[tokio::test]
async fn a_range_is_read_however_it_is_answered() {
    // The status, and whether the server sends only the range, names it, and sends a length.
    for style @ (status, cuts, names, sized) in [
        (200, false, false, true),
        (200, false, false, false),
        (200, true, true, true),
        (200, true, false, true),
        (206, true, true, false),
    ] {
        let bucket = client(move |head| {
            let send = if sized { reply } else { unsized_reply };
            let range = head.lines().find_map(|line| line.strip_prefix("range: bytes=")?.split_once('-'));
            let Some((from, to)) = range.filter(|_| cuts) else { return send(200, &[], DIGITS) };
            let from = from.parse().unwrap();
            let to = to.parse::<usize>().unwrap().min(9);
            send(
                status,
                &[&*format!("content-range: bytes {from}-{to}/10")][..names.into()],
                &DIGITS[from..=to],
            )
        })
        .await;
        for (range, wanted) in [(0..99, DIGITS), (0..10, DIGITS), (0..3, "012"), (4..6, "45"), (8..99, "89")]
        {
            let (object, bytes) = bucket.read("k", range, None).await.unwrap();
            assert_eq!((object.size, &bytes[..]), (10, wanted.as_bytes()), "{style:?}");
        }
        assert_eq!(bucket.read_small("k", 99).await.unwrap().1, DIGITS, "{style:?}");
        assert_eq!(bucket.head("k").await.unwrap().size, 10, "{style:?}");
    }
}

#[tokio::test]
async fn without_a_strong_etag_an_object_is_pinned_by_its_time() {
    for etag in ["etag: W/\"e\"", "x: y"] {
        let reads = AtomicU32::new(0);
        let bucket = client(move |head| {
            let time = format!(
                "last-modified: Mon, 01 Jan 2024 00:00:0{} GMT",
                reads.fetch_add(1, Ordering::Relaxed) / 2
            );
            reply(
                if head.contains("if-match") { 412 } else { 206 },
                &[etag, &time, "content-range: bytes 0-0/9"],
                "0",
            )
        })
        .await;
        let version = bucket.read("k", 0..1, None).await.unwrap().0.etag;
        bucket.read("k", 0..1, version.clone()).await.unwrap();
        assert!(bucket.read("k", 0..1, version).await.unwrap_err().to_string().contains("changed"));
    }
}

#[tokio::test]
async fn an_object_is_read_as_it_is_stored() {
    for (etag, wanted) in [("etag: \"e\"", "packed"), ("etag: W/\"e\"", "plain")] {
        let bucket = client(move |head| match head.contains("accept-encoding: gzip") {
            true => reply(200, &["content-encoding: gzip", etag], "packed"),
            false => unsized_reply(200, &[], "plain"),
        });
        assert_eq!(bucket.await.read_small("k", 99).await.unwrap().1, wanted);
    }
}

#[tokio::test]
async fn the_old_listing_call_is_followed_to_its_end() {
    for refuses in [false, true] {
        let server = serve(move |head| {
            let (key, is_cut) = if head.contains("marker=a%20a") { ("b", false) } else { ("a a", true) };
            let xml = format!(
                "<ListBucketResult><IsTruncated>{is_cut}</IsTruncated><Contents><Key>{key}</Key><Size>1</Size>\
                 <LastModified>2020-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>"
            );
            reply(if refuses && head.contains("list-type") { 501 } else { 200 }, &[], &xml)
        })
        .await;
        assert_eq!(node(&server).await.list(None).try_collect::<Vec<_>>().await.unwrap().len(), 2);
        let bucket = Bucket::connect_with(server, keys()).await.unwrap();
        let second = bucket.list("", bucket.list("", None, None).await.unwrap().next, None).await.unwrap();
        assert_eq!((&*second.objects[0].key, second.next), ("b", None));
    }
}

#[tokio::test]
async fn the_region_is_taken_from_a_header_or_a_body() {
    for refusal in
        [reply(301, &["x-amz-bucket-region: eu"], ""), reply(400, &[], "<Error><Region>eu</Region></Error>")]
    {
        let server =
            serve(move |head| if head.contains("/eu/s3/") { reply(200, &[], "1") } else { refusal.clone() });
        assert_eq!(node(&server.await).await.head(&"k".into()).await.unwrap().size, 1);
    }
}

#[tokio::test]
async fn an_upload_has_a_checksum_and_needs_no_etag() {
    let has_sum = |head: &str| head.contains("content-md5: 1B2M2Y8AsgTpgAmY7PhCfg==");
    let bucket = client(move |head| reply(if has_sum(head) { 200 } else { 400 }, &[], "")).await;
    bucket.put("k", Vec::new(), &Default::default()).await.unwrap();
}

#[tokio::test]
async fn failures_are_told_apart_by_type() {
    let kind = async |options: BucketOptions, says: &str| {
        let error = node(&options).await.get(&"k".into()).await.unwrap_err();
        assert!(failure::describe(&error).contains(says), "{error:?}");
        (failure::is_unavailable(&error), failure::is_full(&error))
    };
    // A port that is bound, but not listened on.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let closed = options(format!("http://{}", socket.local_addr().unwrap()));
    assert_eq!(kind(closed.clone(), "refused").await, (true, false));
    assert_eq!(kind(BucketOptions { allow_http: false, ..closed }, "plain HTTP").await, (false, false));
    assert_eq!(
        kind(serve(|_| reply(416, &[], "<Code>Odd</Code>")).await, "answered Odd").await,
        (false, false)
    );
    assert_eq!(kind(serve(|_| reply(507, &[], "")).await, "507").await, (false, true));
    assert_eq!(
        kind(serve(|_| reply(403, &[], "<Code>QuotaExceeded</Code>")).await, "Quota").await,
        (false, true)
    );
}

#[tokio::test]
async fn keys_are_exact_however_a_listing_encodes_them() {
    const KEYS: [&str; 3] = ["50%25", "c  ", "c++"];
    const DECLARED: &str = "<EncodingType>url</EncodingType>";
    for style @ (encoded, declared) in [
        (["50%2525", "c++", "c%2B%2B"], DECLARED),
        (["50%2525", "c%20%20", "c++"], DECLARED),
        (["50%2525", "c++", "c%2B%2B"], ""),
        (KEYS, DECLARED),
        (KEYS, ""),
    ] {
        for shown in [0..3, 0..1, 1..2, 2..3] {
            let wanted = &KEYS[shown.clone()];
            let bucket = client(move |head| {
                let (keys, declared) =
                    if head.contains("encoding-type=url") { (encoded, declared) } else { (KEYS, "") };
                let rest = "<Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified>";
                let rows = keys.map(|key| format!("<Contents><Key>{key}</Key>{rest}</Contents>"))
                    [shown.clone()]
                .concat();
                reply(200, &[], &format!("<ListBucketResult>{declared}{rows}</ListBucketResult>"))
            })
            .await;
            let listed = bucket.list("", None, None).await.unwrap().objects;
            assert_eq!(Vec::from_iter(listed.iter().map(|object| &object.key)), wanted, "{style:?}");
        }
    }
}

/// MinIO adds to the key in its marker. A page may also be empty.
#[tokio::test]
async fn the_versions_of_a_key_stay_together_whatever_the_marker_is() {
    let options = serve(|head| {
        let page = (1..4).find(|page| head.contains(&format!("version-id-marker={page}"))).unwrap_or(0);
        let entry = |kind: &str| {
            let time = format!("<LastModified>2020-01-01T00:00:0{}Z</LastModified>", 9 - page);
            format!("<{kind}><Key>k</Key><VersionId>{page}</VersionId><Size>1</Size>{time}</{kind}>")
        };
        let entry = [entry("DeleteMarker"), String::new(), entry("Version"), entry("Version")][page].clone();
        let next = format!(
            "<IsTruncated>{}</IsTruncated><NextKeyMarker>k[minio_cache:v2,return:]</NextKeyMarker>\
             <NextVersionIdMarker>{}</NextVersionIdMarker>",
            page < 3,
            page + 1
        );
        reply(200, &[], &format!("<ListVersionsResult>{entry}{next}</ListVersionsResult>"))
    })
    .await;
    let bucket = VersionedBucket::connect(&options, Default::default(), &keys()).await.unwrap();
    let versions = bucket.list("").collect().await.unwrap();
    assert_eq!(Vec::from_iter(versions["k"].iter().map(|version| version.size)), [Some(1), Some(1), None]);
}

/// The server is reached as a proxy, so no name has to resolve.
#[tokio::test]
async fn the_bucket_is_named_where_the_server_wants_it() {
    for (endpoint, right, status, code) in [
        ("oss.localhost", "b.oss.localhost", 403, "SecondLevelDomainForbidden"),
        ("b.oss.localhost", "b.oss.localhost", 404, "NoSuchKey"),
        ("r2.localhost/b", "r2.localhost/b", 404, "NoSuchKey"),
        ("b.localhost", "b.localhost/b", 404, "NoSuchBucket"),
    ] {
        let proxy = serve(move |head| {
            assert!(head.contains("Signature="), "{head}");
            match ["/k ", "?list-type"].iter().any(|rest| head.contains(&format!("http://{right}{rest}"))) {
                true => reply(200, &[], "1"),
                false => reply(status, &[], &format!("<Code>{code}</Code>")),
            }
        });
        let mut env = keys();
        env.0.insert("AWS_PROXY_URL".into(), proxy.await.endpoint.unwrap());
        let bucket = Bucket::connect_with(options(format!("http://{endpoint}")), env).await.unwrap();
        assert_eq!(bucket.head("k").await.expect(endpoint).size, 1);
    }
}

#[tokio::test]
async fn a_refused_token_is_renewed() {
    let server = serve(|head| reply(if head.contains("token: new") { 200 } else { 400 }, &[], "1")).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let profile = "[default]\naws_access_key_id=i\naws_secret_access_key=s\naws_session_token=";
    tokio::fs::write(&file, format!("{profile}old")).await.unwrap();
    let env = format!(
        "AWS_EC2_METADATA_DISABLED=true\nAWS_CONFIG_FILE=/dev/null\nAWS_SHARED_CREDENTIALS_FILE={}",
        file.path().display()
    );
    let Ok(Connected::S3(store, _)) = connect(&server, &Environment::parse(&env).unwrap()).await else {
        panic!()
    };
    tokio::fs::write(&file, format!("{profile}new")).await.unwrap();
    for _ in 0..2 {
        store.get(&"k".into()).await.unwrap();
    }
}

#[tokio::test]
async fn a_node_lists_past_foreign_keys() {
    let server = serve(|_| {
        let rest = "<Size>1</Size><LastModified>2020-01-01T00:00:00Z</LastModified>";
        let rows = ["a//b", "Icon&#13;", "ours", "x/../y"]
            .map(|key| format!("<Contents><Key>{key}</Key>{rest}</Contents>"));
        let dirs = "<CommonPrefixes><Prefix>a//</Prefix></CommonPrefixes>";
        reply(200, &[], &format!("<ListBucketResult>{}{dirs}</ListBucketResult>", rows.concat()))
    });
    let listed = node(&server.await).await.list_with_delimiter(None).await.unwrap().objects;
    assert_eq!(Vec::from_iter(listed.iter().map(|object| object.location.as_ref())), ["ours"]);
}
