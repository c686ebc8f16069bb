import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  firstReservedFlag,
  firstReservedVariable,
  parseFlags,
  reservedReason,
} from '../../../../src/core/kubernetes/reserved-flags.ts'
import { K3S } from '../../../../src/host/distribution/k3s/binary.ts'
import { k3sExitReason } from '../../../../src/host/distribution/k3s/exit-reason.ts'
import { parseBinaryVersion } from '../../../../src/host/distribution/kubernetes/binary/binary-info.ts'
import {
  hostArchitecture,
  parseBinaryFormat,
} from '../../../../src/host/distribution/kubernetes/binary/elf.ts'
import { kubernetesExitProblem } from '../../../../src/host/distribution/kubernetes/problems/exit-problem.ts'
import { filesNewerThanDatastore } from '../../../../src/host/distribution/kubernetes/problems/kubernetes-problems.ts'
import { extractFlagName } from '../../../../src/host/distribution/service/exit-reason.ts'
import { parseEndedRun, parseShow } from '../../../../src/host/distribution/service/systemd.ts'

import { pathsIn } from './fixtures.ts'

describe('parsing user arguments for k3s', () => {
  it.each([...['--cluster-init', '-cluster-init', '--server=https://x', '-s', '--token', '--node-name=x']])(
    'treats %s as a flag that only muster may set',
    (word) => {
      expect(firstReservedFlag('k3s', ['--disable=traefik', word])).not.toBeNull()
    },
  )

  it('does not reject --bind-address in an existing cluster, although the flag is reserved in new clusters', () => {
    expect(firstReservedFlag('k3s', ['--bind-address=192.168.1.5'])).toBeNull()
    expect(reservedReason('k3s', 'bind-address')).toContain('loopback')
  })

  it('accepts settings that muster does not manage, such as --disable=traefik and HTTP_PROXY', () => {
    expect(
      firstReservedFlag('k3s', ['--disable=traefik', '--kubelet-arg=max-pods=200', '--debug']),
    ).toBeNull()
    expect(firstReservedVariable('k3s', { HTTP_PROXY: 'http://proxy' })).toBeNull()
  })

  it('detects environment variables that only muster may set, such as K3S_URL', () => {
    expect(firstReservedVariable('k3s', { K3S_URL: 'https://x' })?.name).toBe('K3S_URL')
  })

  it('detects the forbidden flag --cluster-init at any position, with one dash or two', async () => {
    await fc.assert(
      fc.property(
        fc.array(fc.constantFrom('--debug', '--disable=traefik', '--v=2')),
        fc.array(fc.string()),
        fc.constantFrom('--cluster-init', '--cluster-init=true', '-cluster-init'),
        (before, after, word) => firstReservedFlag('k3s', [...before, word, ...after]) !== null,
      ),
    )
  })
})

describe('the parser for `k3s --version`', () => {
  it.each([
    [
      'ignores the line with the Go version',
      'k3s version v1.33.10+k3s1 (148243c4)\ngo version go1.24.5\n',
      'v1.33.10+k3s1',
    ],
    ['reads the version of a release candidate', 'k3s version v1.34.0-rc1+k3s1 (1)', 'v1.34.0-rc1+k3s1'],
    ['skips a warning before the version', 'warning: x\nk3s version v1.33.10+k3s1', 'v1.33.10+k3s1'],
    ['reads the version of a renamed binary', 'k3s-v1.33 version v1.33.10+k3s1 (148243c4)', 'v1.33.10+k3s1'],
    ['returns null for the output of kubectl', 'kubectl version v1.33.4', null],
    ['returns null for an incomplete version', 'k3s version 1.33', null],
    ['returns null for empty output', '', null],
  ])('%s', (_, output, version) => {
    expect(parseBinaryVersion(K3S, output)).toBe(version)
  })
})

describe('the parsers for k3s versions and flags', () => {
  const number = fc.nat({ max: 999 })
  const name = fc.stringMatching(/^[a-z][a-z0-9-]{1,20}$/)
  const value = fc.stringMatching(/^[a-z0-9.:/][a-z0-9.,:/=-]{0,20}$/)

  it('extract any release version from the output of `k3s --version`', async () => {
    await fc.assert(
      fc.property(number, number, number, number, (a, b, c, d) => {
        expect(parseBinaryVersion(K3S, `k3s version v${a}.${b}.${c}+k3s${d} (0)\n`)).toBe(
          `v${a}.${b}.${c}+k3s${d}`,
        )
      }),
    )
  })

  it('read the same name and value from `--flag=value` and from `--flag value`', async () => {
    await fc.assert(
      fc.property(name, value, (flag, text) => {
        const read = [{ name: flag, value: text }]
        expect(parseFlags([`--${flag}=${text}`], {})).toEqual(read)
        expect(parseFlags([`--${flag}`, text], {})).toEqual(read)
      }),
    )
  })
})

describe('detecting the executable format of a k3s binary', () => {
  const elf = (machine: number, isLittle: boolean): Uint8Array => {
    const bytes = Buffer.alloc(64)
    bytes.write('\x7fELF', 'latin1')
    bytes[5] = isLittle ? 1 : 2
    if (isLittle) bytes.writeUInt16LE(machine, 18)
    else bytes.writeUInt16BE(machine, 18)
    return bytes
  }

  it.each([
    [62, 'amd64'],
    [183, 'arm64'],
    [40, 'arm'],
    [243, 'other'],
  ])('maps the ELF e_machine value %d to the architecture "%s"', (machine, architecture) => {
    expect(parseBinaryFormat(elf(machine, true))).toEqual({ kind: 'elf', architecture })
    expect(parseBinaryFormat(elf(machine, false))).toEqual({ kind: 'elf', architecture })
  })

  it('recognises scripts, and rejects HTML and empty files', () => {
    expect(parseBinaryFormat(Buffer.from('#!/bin/sh\n'))).toEqual({ kind: 'script' })
    expect(parseBinaryFormat(elf(62, true).subarray(0, 19))).toEqual({ kind: 'none' })
    expect(parseBinaryFormat(Buffer.from('<html>404 not found, no binary</html>'))).toEqual({ kind: 'none' })
    expect(parseBinaryFormat(new Uint8Array())).toEqual({ kind: 'none' })
  })

  it('classifies arbitrary bytes without throwing', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 24 }), (bytes) => parseBinaryFormat(bytes).kind.length > 0),
    )
  })

  it('translates Node.js CPU architecture names into the names that k3s releases use, such as x64 into amd64', () => {
    expect([hostArchitecture('x64'), hostArchitecture('arm64'), hostArchitecture('ppc64')]).toEqual([
      'amd64',
      'arm64',
      null,
    ])
  })
})

describe('diagnosing a k3s exit from the k3s log', () => {
  const fatal = (message: string): string =>
    `time="2026-01-02T03:04:05Z" level=info msg="Starting k3s v1.33.10+k3s1"\ntime="2026-01-02T03:04:05Z" level=fatal msg=${JSON.stringify(message)}\n`
  const certificateError = (port: number, when: string): string =>
    `Failed to validate connection to cluster at https://127.0.0.1:${port}: CA cert validation failed: Get "https://127.0.0.1:${port}/cacerts": tls: failed to verify certificate: x509: certificate has expired or is not yet valid: current time 2026-12-26T11:38:40Z is ${when} 2026-11-21T11:38:14Z`

  it.each([
    [
      'a CA hash that does not match the token',
      'starting kubernetes: preparing server: failed to validate token: token CA hash does not match',
      'ca-mismatch',
    ],
    [
      'a datastore that was encrypted with another token',
      'starting kubernetes: preparing server: bootstrap data already found and encrypted with different token',
      'token-mismatch',
    ],
    [
      'a rejected node password',
      'Node password rejected, duplicate hostname or contents of /etc/rancher/node/password',
      'node-password',
    ],
    [
      'a duplicate node name',
      'ETCD join failed: duplicate node name found, please use a unique name for this node',
      'duplicate-name',
    ],
    ['etcd’s "too many learners" error', 'etcdserver: too many learner members in cluster', 'learner-waits'],
    ['a port that is in use', 'listen tcp 0.0.0.0:6443: bind: address already in use', 'port-taken'],
    ['a full disk', 'write /var/lib/rancher: no space left on device', 'no-space'],
    [
      'a corrupt etcd write-ahead log',
      'Failed to reconcile with temporary etcd: wal: max entry size limit exceeded, recBytes: 865',
      'damaged',
    ],
    ['a read-only file system', 'open /var/lib/rancher/k3s/server/db: read-only file system', 'unwritable'],
    ['a wrong system clock', 'x509: certificate has expired or is not yet valid: current time', 'clock'],
    ['an expired certificate on the local API server port', certificateError(6443, 'after'), 'expired-port'],
    ['a certificate that is not yet valid as a clock problem', certificateError(6443, 'before'), 'clock'],
    // Port 6444 is the agent's load balancer for the servers.
    ['another server’s expired certificate as a clock problem', certificateError(6444, 'after'), 'clock'],
    ['a missing memory cgroup', 'failed to find memory cgroup (v2)', 'no-cgroups'],
    ['an unsupported cgroup v1', 'kubelet is configured to not run on a host using cgroup v1', 'no-cgroups'],
    [
      'an unreachable server',
      'failed to get CA certs: Get "https://10.86.0.1:6443/cacerts": connection refused',
      'unreachable',
    ],
    [
      'an HTTP 401 from a server as a rejected join token',
      'https://10.86.0.1:6443/v1-k3s/server-bootstrap: 401 Unauthorized',
      'token-refused',
    ],
    [
      '"not authorized" during bootstrap as a rejected join token',
      'Error: preparing server: failed to bootstrap cluster data: not authorized',
      'token-refused',
    ],
    [
      'that an HTTP 401 sent by k3s to a client does not explain the exit',
      'Sending HTTP/1.1 401 response to 10.86.0.3:41412: not authorized',
      'other',
    ],
    [
      'a missing mesh interface',
      'unable to find interface muster0: no such network interface',
      'interface-missing',
    ],
    [
      'a node IP that the machine no longer has',
      'failed to start networking: unable to initialize network policy controller: error getting node subnet: failed to find interface with specified node ip',
      'former-address',
    ],
    [
      'that a refused connection to the local etcd does not explain the exit',
      'dial tcp 127.0.0.1:2379: connect: connection refused',
      'other',
    ],
    [
      'CA files that are newer than the datastore',
      '/data/server/tls/client-ca.crt, /data/server/tls/client-ca.key newer than datastore and could cause a cluster outage. Remove the file(s) from disk and restart to be recreated from datastore.',
      'newer-files',
    ],
    [
      'a datastore that was never initialised',
      'failed to create temporary datastore client: failed to read consistent index',
      'never-began',
    ],
    ['that an unfamiliar error matches no known cause', 'something that nobody foresaw', 'other'],
  ])('recognises %s', (_, message, cause) => {
    expect(k3sExitReason(fatal(message))).toEqual({ cause, text: message })
  })

  it('recognises "not authorized" in an agent’s retry message as a rejected join token', () => {
    const waiting = 'Waiting to retrieve agent configuration; server is not ready'
    const line = `time="x" level=info msg="${waiting}: failed to retrieve configuration from server: not authorized"`
    expect(k3sExitReason(line).cause).toBe('token-refused')
  })

  it('reports the reason in the "Shutdown request received" line, and ignores later errors', () => {
    const shutdownLog = (reason: string): string =>
      [
        'time="x" level=info msg="Starting k3s v1.35.1+k3s1 (c5b15879)"',
        `time="x" level=error msg=${JSON.stringify(`Shutdown request received: ${JSON.stringify(reason)}`)}`,
        'time="x" level=error msg="Failed to record snapshots for cluster: context canceled"',
      ].join('\n')
    const open = 'apiserver exited: open "/etc/audit.yaml": no such file or directory'
    expect(k3sExitReason(shutdownLog(open))).toEqual({ cause: 'other', text: open })
    expect(k3sExitReason(shutdownLog('x'.repeat(900))).text).toMatch(/^x+…$/)
    const duplicate =
      'etcd cluster join failed: duplicate node name found, please use a unique name for this node'
    expect(k3sExitReason(shutdownLog(duplicate)).cause).toBe('duplicate-name')
  })

  it('recognises a removed member in etcd’s JSON log', () => {
    const zap = {
      level: 'error',
      msg: 'server error',
      error: 'the member has been permanently removed from the cluster',
    }
    expect(k3sExitReason(`${JSON.stringify(zap)}\n`).cause).toBe('removed')
  })

  it('gives a hint that lists the files which k3s rejected as newer than the datastore', () => {
    const text =
      '/data/server/tls/client-ca.crt, /data/server/cred/encryption-config.json newer than datastore and could cause a cluster outage.'
    const problem = kubernetesExitProblem({ cause: 'newer-files', text }, 'exit 1', 1, null, pathsIn('/'))
    expect(problem?.hint).toContain('/data/server/tls/client-ca.crt /data/server/cred/encryption-config.json')
  })

  it.each([1, 3, 5])(
    'gives a hint of at most 400 characters if k3s reports %i file(s) as "newer than datastore"',
    (count) => {
      const files = Array(count).fill('/var/lib/rancher/k3s/server/cred/encryption-config.json').join(', ')
      for (const name of ['a', 'a'.repeat(63)]) {
        const { hint } = filesNewerThanDatastore('k3s', `${files} newer than`, {
          self: { name },
          members: [{ name }],
        })
        expect(hint.length).toBeLessThanOrEqual(400)
        expect(hint).toMatch(/^move .*keep them/)
      }
    },
  )

  it('does not advise a restore if an only server has files that are newer than its intact datastore', () => {
    const { hint } = filesNewerThanDatastore('k3s', '/cred/passwd newer than', {
      self: { name: 'a' },
      members: [],
    })
    expect(hint).toBe('move these files away, so that k3s uses the datastore’s copies: /cred/passwd')
  })

  it('advises keeping encryption-config.json if k3s rejects that file as newer than the datastore', () => {
    const hintOf = (file: string) =>
      kubernetesExitProblem(
        { cause: 'newer-files', text: `/data/server/cred/${file} newer than datastore` },
        'exit 1',
        1,
        null,
        pathsIn('/'),
      )?.hint
    expect(hintOf('encryption-config.json')).toContain('keep them')
    expect(hintOf('passwd')).not.toContain('keep them')
  })

  it('names the flags whose values differ between the local server and the other servers', () => {
    const warning = (flag: string) =>
      `time="x" level=warning msg="critical configuration mismatched: ${flag}"`
    const why =
      'failed to validate server configuration: critical configuration value mismatch between servers'
    const end = `time="x" level=fatal msg="starting kubernetes: preparing server: ${why}"`
    const start = 'time="x" level=info msg="Starting k3s v1.33.10+k3s1 (1)"'
    const output = [
      start,
      warning('cluster-cidr'),
      end,
      start,
      warning('flannel-backend'),
      warning('cluster-dns'),
      end,
    ]
    const words = k3sExitReason(output.join('\n'))
    expect(words).toEqual({ cause: 'other-settings', text: '--flannel-backend, --cluster-dns' })
    expect(kubernetesExitProblem(words, 'exit 1', 1, null, pathsIn('/'))).toBeNull()
    expect(kubernetesExitProblem(words, 'exit 1', 9, null, pathsIn('/'))?.message).toContain(
      '--flannel-backend',
    )
    expect(k3sExitReason(end)).toMatchObject({
      cause: 'other-settings',
      text: expect.stringContaining('mismatch'),
    })
  })

  it('names the flag that k3s rejected as unknown, even if usage text follows the error', () => {
    const usage = 'NAME:\n   k3s server - Run management server\n\nOPTIONS:\n   --config value  (config)\n'
    const { cause, text } = k3sExitReason(
      `Incorrect Usage: flag provided but not defined: -nonsense\n\n${usage}`,
    )
    expect([cause, extractFlagName(text)]).toEqual(['unknown-flag', '-nonsense'])
  })

  it('takes the cause from an info-level line only if no error line names a cause', () => {
    const note = 'time="x" level=info msg="listen tcp :6443: bind: address already in use"'
    expect(k3sExitReason(note).cause).toBe('port-taken')
    expect(k3sExitReason(`${note}\n${fatal('no space left on device')}`).cause).toBe('no-space')
  })

  it('returns a message of at most 300 characters for any log', async () => {
    await fc.assert(
      fc.property(
        fc.string({ unit: 'binary', maxLength: 2_000 }),
        (output) => k3sExitReason(output).text.length <= 300,
      ),
    )
  })
})

describe('the exit reason of k3s', () => {
  const fatal = (error: string): string =>
    `time="2027-01-02T10:00:00Z" level=fatal msg=${JSON.stringify(`failed to start controllers: ${'…'.repeat(300)}: ${error}`)}`

  it.each([
    'failed calling webhook "check.policy.test": dial tcp 10.43.0.9:443: connect: connection refused',
    'failed calling webhook "check.policy.test": x509: certificate has expired or is not yet valid',
    'admission webhook "check.policy.test" denied the request: invalid value',
  ])('names the webhook in the fatal error %j', (text) => {
    expect(k3sExitReason(fatal(text))).toEqual({ cause: 'webhook', text })
  })

  it('is not a webhook that failed before an unrelated fatal error', () => {
    const logged =
      'E0102 10:00:00.000000 1 dispatcher.go:225] failed calling webhook "check.policy.test": EOF'
    expect(k3sExitReason(`${logged}\n${fatal('no space left on device')}`).cause).toBe('no-space')
  })

  it('is the legacy iptables if the kernel lacks its tables', () => {
    const error = "iptables v1.8.11 (legacy): can't initialize iptables table `nat': Table does not exist"
    expect(k3sExitReason(fatal(error)).cause).toBe('legacy-iptables')
  })
})

describe('the parser for `systemctl show`', () => {
  it.each([
    ['reads a unit’s PID and restart count', 'ActiveState=active\nMainPID=42\nNRestarts=3', 42, true, 3],
    ['treats a starting unit as active', 'ActiveState=activating\nMainPID=0\nNRestarts=1', null, true, 1],
    [
      'treats a missing unit as inactive',
      'LoadState=not-found\nActiveState=inactive\nMainPID=0\nNRestarts=0',
      null,
      false,
      0,
    ],
    ['treats empty output as an inactive unit', '', null, false, 0],
  ])('%s', (_, text, pid, isActive, restarts) => {
    expect(parseShow(text)).toMatchObject({ pid, isActive, restarts })
  })
})

describe('parsing the journal after systemd restarted k3s', () => {
  const run = (...lines: string[]): string[] => [
    'k3s.service: Scheduled restart job, restart counter is at 1.',
    'Starting k3s.service - Lightweight Kubernetes (server), managed by muster...',
    'time="x" level=info msg="Starting k3s v1.36.3+k3s1"',
    ...lines,
  ]
  const UNRELATED = 'time="x" level=error msg="Health check error: no route to host"'
  const LOST = 'E1226 10:00:00.000000 7 controllermanager.go:368] "leaderelection lost"'

  it.each([
    ['Main process exited, code=exited, status=1/FAILURE', 'code 1'],
    ['Main process exited, code=killed, status=9/KILL', 'signal SIGKILL'],
    ["Failed with result 'protocol'.", 'code 0'],
    ['Deactivated successfully.', 'code 0'],
  ])('finds the previous k3s run’s exit status and error if systemd logged "%s"', (end, how) => {
    const earlier = run(
      'panic: of old',
      'k3s.service: Main process exited, code=exited, status=2/INVALIDARGUMENT',
    )
    const journal = [...earlier, ...run(UNRELATED, LOST, UNRELATED, `k3s.service: ${end}`), ...run(UNRELATED)]
    const ended = parseEndedRun(journal.join('\n'), 'k3s.service')
    expect([ended.exitStatus, k3sExitReason(ended.output).text]).toEqual([how, '"leaderelection lost"'])
  })

  it('yields no exit status if the journal has no entries', () => {
    expect(parseEndedRun('', 'k3s.service').exitStatus).toBeNull()
  })
})
