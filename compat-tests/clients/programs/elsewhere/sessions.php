<?php
// PHP's own sessions, which are locked during a request, and direct use of phpredis.

$port = parse_url(getenv('SERVER_URL'), PHP_URL_PORT);
ini_set('session.save_handler', 'redis');
ini_set('session.save_path', "tcp://127.0.0.1:$port");
ini_set('redis.session.locking_enabled', 1);
ini_set('session.use_cookies', 0);
ini_set('session.cache_limiter', '');
for ($visit = 0; $visit < 3; $visit++) {
    session_id('visitor');
    session_start();
    $_SESSION['visits'] = ($_SESSION['visits'] ?? 0) + 1;
    session_write_close();
}

$redis = new Redis();
$redis->connect('127.0.0.1', $port);
$pipeline = $redis->multi(Redis::PIPELINE);
for ($i = 0; $i < 500; $i++) {
    $pipeline->hSet('fields', "f$i", $i);
}
$pipeline->exec();
$cursor = null;
$found = [];
while ($page = $redis->hScan('fields', $cursor, '*', 100)) {
    $found += $page;
}
$redis->setOption(Redis::OPT_SERIALIZER, Redis::SERIALIZER_PHP);
$redis->set('basket', ['apple' => 2], ['nx', 'ex' => 1000]);
echo json_encode(['visits' => $_SESSION['visits'], 'fields' => count($found), 'basket' => $redis->get('basket')]), "\n";
