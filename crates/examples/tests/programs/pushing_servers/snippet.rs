let logged_in = tokio::time::Instant::now();
loop {
    let (mut reader, mut line) = ((&mut socket).take(1024), Vec::new());
    select! {
        biased;
        () = device.ended() => break,
        _ = timeout(Duration::from_secs(90), reader.read_until(b'\n', &mut line)) => {}
    }
    match line.pop() {
        Some(b'\n') => {}
        _ if reader.limit() == 0 => return Err("the device sent over 1 KiB".into()),
        _ if logged_in.elapsed().as_secs() < 3 => return Err("the device hung up at once".into()),
        _ => break, // The connection is lost or silent. Reconnect without a backoff.
    }
    let value = str::from_utf8(&line)?.parse::<i64>()?;
    write(db, query(STORE).bind(id).bind(token).bind(value)).await?;
}
