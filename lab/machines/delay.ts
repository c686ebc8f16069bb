/**
 * Adds latency to a lab link. Many kernels lack netem, so a program forwards frames between two TAP interfaces with
 * a delay. It is written in Perl, because Node cannot create TAP interfaces.
 */
import { type ChildProcess, spawn } from 'node:child_process'

/** The delay has a resolution of 10 ms. The program exits when its stdin closes or an interface disappears. */
const PROGRAM = `
use strict; use POSIX ();
my ($delay, @names) = @ARGV;
my @ends = map {
  sysopen(my $end, '/dev/net/tun', 2) or die "/dev/net/tun: $!";
  ioctl($end, 0x400454ca, pack('a16 S x22', $_, 0x1002)) or die "$_: $!";
  $end
} @names;
syswrite(STDOUT, "ready");
my @late;
while (1) {
  my $ready = '';
  vec($ready, fileno($_), 1) = 1 for (@ends, *STDIN);
  select($ready, undef, undef, @late ? 0.002 : undef);
  exit if vec($ready, fileno(STDIN), 1);
  my ($now) = POSIX::times();
  for my $n (0, 1) {
    next unless vec($ready, fileno($ends[$n]), 1);
    sysread($ends[$n], my $frame, 65536) or exit;
    push @late, [$now + $delay, $ends[1 - $n], $frame];
  }
  while (@late && $late[0][0] <= $now) { my $next = shift @late; syswrite($next->[1], $next->[2]); }
}
`

/**
 * Creates two TAP interfaces in the network namespace of `pid`, and forwards frames between them with a delay. Returns
 * the forwarding process, which the caller must kill.
 */
export async function delayBetween(
  pid: number,
  names: readonly [string, string],
  delayMs: number,
): Promise<ChildProcess> {
  const inside = ['--target', String(pid), '--net', '--', 'perl', '-e', PROGRAM, String(delayMs / 10)]
  const program = spawn('nsenter', [...inside, ...names], { stdio: ['pipe', 'pipe', 'inherit'] })
  await new Promise<void>((resolve, reject) => {
    program.once('error', reject)
    program.once('exit', () => reject(new Error('the lab cannot delay what goes over a wire')))
    program.stdout.once('data', () => resolve())
  })
  program.unref()
  for (const pipe of [program.stdin, program.stdout]) if ('unref' in pipe) (pipe as { unref(): void }).unref()
  return program
}
