import { join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'
import { parseToken } from '../../src/core/base/token.ts'
import { PeerCallError } from '../../src/host/net/rpc/protocol.ts'
import { putFile } from '../directories.ts'
import { formingStatus, readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { type CliRunOptions, documentOf, run } from './run.ts'

const lab = useDaemon()
const GENESIS = readyStatus().cluster.id ?? ''
const OTHER = 'ab'.repeat(32)

async function newToken(network = 'shop-12', expectedMachines = '3'): Promise<string> {
  const { stdout } = await run(['token', 'new', '--expect', expectedMachines, '--network', network])
  return stdout.trim()
}

const write = (name: string, text: string): string => putFile(join(lab().directory, name), text, 0o600)

const configured = (token: string): CliRunOptions => ({
  env: { MUSTER_CONFIG: write('muster.yaml', `muster: {token: ${token}, distribution: {kind: none}}\n`) },
})

describe('muster token new', () => {
  it('prints only the new network token on stdout, and a reminder that the token is secret on stderr', async () => {
    const { code, stdout, stderr } = await run(['token', 'new', '--expect', '3', '--network', 'shop-12'])
    expect(code).toBe(0)
    expect(stdout).toMatch(/^muster1[1-9A-HJ-NP-Za-km-z]+\n$/)
    expect(parseToken(stdout)).toMatchObject({ expect: 3, network: 'shop-12', pin: null })
    expect(stderr).toContain('secret')
    expect(stderr).not.toContain(stdout.trim())
  })

  it('says that --expect also counts agents', async () => {
    const { stderr } = await run(['token', 'new', '--expect', '3', '--network', 'shop-12'])
    expect(stderr).toContain('every machine that starts together, including agents')
  })

  it('generates a different secret each time', async () => {
    const secrets = await Promise.all(Array.from({ length: 20 }, () => newToken()))
    expect(new Set(secrets.map((text) => String(parseToken(text).secret.reveal()))).size).toBe(20)
  })

  it('prints the token and its parameters with --json', async () => {
    const ran = await run(['token', 'new', '--expect', '512', '--network', 'a', '--json'])
    const { token, ...rest } = documentOf(ran) as { token: string }
    expect(rest).toEqual({ expect: 512, network: 'a' })
    expect(parseToken(token)).toMatchObject({ expect: 512, network: 'a' })
  })

  it.each([
    ['no option is given', [], '--expect'],
    ['--network is missing', ['--expect', '3'], '--network'],
    ['--expect is 0', ['--expect', '0', '--network', 'a'], 'from 1 to 512'],
    ['--expect exceeds 512', ['--expect', '513', '--network', 'a'], 'from 1 to 512'],
    ['--expect is a fraction', ['--expect', '3.5', '--network', 'a'], '"3.5" is not a number'],
    ['--expect is negative', ['--expect', '-3', '--network', 'a'], 'not a number'],
    ['--expect is not a number', ['--expect', 'three', '--network', 'a'], '"three" is not a number'],
    ['--network is not a DNS label', ['--expect', '3', '--network', 'Shop 12'], 'is not a DNS label'],
    ['--network is empty', ['--expect', '3', '--network', ''], 'is not a DNS label'],
    ['a positional argument is given', ['--expect', '3', '--network', 'a', 'b'], 'too many arguments'],
  ])('exits with 2 and prints no token if %s', async (_, options, words) => {
    const { code, stdout, stderr } = await run(['token', 'new', ...options])
    expect([code, stdout]).toEqual([2, ''])
    expect(stderr).toContain(words)
  })
})

describe('muster token inspect', () => {
  const SHOWN = `network  shop-12
expect   3
pin      none: it may form a cluster, and joins any cluster of its network
version  1
`

  it('shows the fields of a token from a file, stdin, an argument or the configuration', async () => {
    const token = await newToken()
    const file = write('token', `# the shop's\n\n${token}\n`)
    const quiet = [
      await run(['token', 'inspect', '--file', file]),
      await run(['token', 'inspect', '--file', '-'], { stdin: `# comment\n\n  ${token}  \nmore` }),
      await run(['token', 'inspect', '-'], { stdin: token }),
      await run(['token', 'inspect'], configured(token)),
      await run([
        'token',
        'inspect',
        '--config',
        write('other.yaml', `muster: {token_file: ${file}, distribution: {kind: none}}`),
      ]),
    ]
    for (const ran of quiet) expect(ran).toEqual({ code: 0, stdout: SHOWN, stderr: '' })
    const { stdout, stderr } = await run(['token', 'inspect', token])
    expect(stdout).toBe(SHOWN)
    expect(stderr).toContain('warning: others can see arguments')
  })

  it('prints the token’s fields with --json', async () => {
    const ran = await run(['token', 'inspect', '-', '--json'], { stdin: await newToken() })
    expect(documentOf(ran)).toEqual({ version: 1, expect: 3, network: 'shop-12', pin: null })
  })

  it('never prints the secret, even for an invalid token', async () => {
    const token = await newToken()
    const wrong = `${token.slice(0, -3)}111`
    const runOptions = { ...configured(token), stdin: wrong }
    for (const argv of [
      ['token', 'inspect'],
      ['token', 'inspect', '--json'],
      ['token', 'inspect', '-'],
      ['token', 'inspect', token],
      ['token', 'inspect', wrong, '--json'],
      ['token', 'inspect', wrong, token],
      ['token', 'inspect', `--${token}`],
      ['token', token],
      [token],
      ['status', '--wait', token],
      ['token', 'new', '--expect', token, '--network', 'a'],
      ['token', 'new', '--expect', '3', '--network', token],
      ['token', 'inspect', '--file', token],
      ['token', 'pin', '--genesis', token],
      ['config', 'print'],
      ['config', 'check', '--json'],
    ]) {
      const { stdout, stderr } = await run(argv, runOptions)
      const output = stdout + stderr
      expect(output, argv.join(' ')).not.toBe('')
      for (const secret of [token, wrong]) expect(output, argv.join(' ')).not.toContain(secret.slice(7, 40))
    }
  })

  it.each([
    ['text on stdin that is not a token', ['-'], 'hello', 'does not begin with muster1'],
    ['an empty stdin', ['-'], '', 'is not a network token'],
    ['a token with an invalid checksum', ['-'], 'muster1abc', 'checksum'],
    ['70,000 characters on stdin', ['-'], 'x'.repeat(70_000), 'longer than'],
    ['an argument that is not a token', ['hello'], '', 'does not begin with muster1'],
    ['a token file that does not exist', ['--file', '/nonexistent'], '', 'does not exist'],
    ['a directory as the token file', ['--file', '/'], '', '/: is not a regular file'],
    ['both a token argument and --file', ['hello', '--file', '-'], '', 'there are two tokens'],
    ['a configuration file that does not exist', ['--config', '/nonexistent.yaml'], '', '/nonexistent.yaml'],
  ])('exits with 2 and an error message when given %s', async (_, options, stdin, words) => {
    const { code, stdout, stderr } = await run(['token', 'inspect', ...options], { stdin })
    expect([code, stdout]).toEqual([2, ''])
    expect(stderr).toContain(words)
  })
})

describe('muster token pin', () => {
  it('prints a version of the configured token that can join only the daemon’s cluster', async () => {
    await lab().start()
    const token = await newToken()
    const ran = await run(['token', 'pin', '--socket', lab().socket], configured(token))
    expect(ran.code).toBe(0)
    expect(ran.stdout).toMatch(/^muster1\w+\n$/)
    const pinned = parseToken(ran.stdout)
    expect(pinned).toMatchObject({ expect: 3, network: 'shop-12', pin: GENESIS })
    expect(pinned.secret.reveal()).toEqual(parseToken(token).secret.reveal())
    expect(ran.stderr).not.toContain(ran.stdout.trim())
  })

  it('pins a token to the cluster ID given with --genesis, even if no daemon is running', async () => {
    const stdin = await newToken()
    const argv = ['token', 'pin', '--token-file', '-', '--genesis', OTHER]
    const { stdout } = await run(argv, { stdin })
    expect(parseToken(stdout).pin).toBe(OTHER)
    expect((await run(argv, { stdin: stdout })).stdout).toBe(stdout)
  })

  it('prints the pinned token and its fields with --json', async () => {
    const argv = ['token', 'pin', '--token-file', '-', '--genesis', OTHER, '--json']
    const document = documentOf(await run(argv, { stdin: await newToken() }))
    expect(document).toEqual({ token: expect.any(String), expect: 3, network: 'shop-12', pin: OTHER })
  })

  it('refuses a token that is pinned to another cluster', async () => {
    const first = ['token', 'pin', '--token-file', '-', '--genesis', OTHER]
    const { stdout } = await run(first, { stdin: await newToken() })
    const second = ['token', 'pin', '--token-file', '-', '--genesis', GENESIS]
    const ran = await run(second, { stdin: stdout })
    expect([ran.code, ran.stdout]).toEqual([1, ''])
    expect(ran.stderr).toContain('pinned to another cluster')
  })

  it('exits with 1 if the token belongs to a different network than the daemon, or if the cluster has not formed yet', async () => {
    await lab().start()
    const argv = ['token', 'pin', '--token-file', '-', '--socket', lab().socket]
    const other = await run(argv, { stdin: await newToken('another') })
    expect([other.code, other.stdout]).toEqual([1, ''])
    expect(other.stderr).toMatch(/daemon .* shop-12\b.* token .* another/)
    lab().daemon.current = formingStatus()
    const early = await run(argv, { stdin: await newToken() })
    expect([early.code, early.stdout]).toEqual([1, ''])
    expect(early.stderr).toContain('no cluster yet')
  })

  it('exits with 3 if no daemon is running, and with 2 if --genesis is not a valid cluster ID', async () => {
    const stdin = await newToken()
    const argv = ['token', 'pin', '--token-file', '-', '--socket', lab().socket]
    expect((await run(argv, { stdin })).code).toBe(3)
    const ran = await run([...argv, '--genesis', 'abc'], { stdin })
    expect([ran.code, ran.stdout]).toEqual([2, ''])
    expect(ran.stderr).toContain('64 hexadecimal digits')
  })
})

describe('muster token rotate', () => {
  const at = (...words: string[]): string[] => ['token', 'rotate', ...words, '--socket', lab().socket]

  it('prints the new network token as the last line of stdout, and reminds the user to update the configuration', async () => {
    await lab().start()
    const token = await newToken()
    lab().daemon.onOrder = () => {
      lab().daemon.token = { generation: 1, token }
    }
    const { code, stdout, stderr } = await run(at('--yes', '--accept-downtime'))
    expect(code).toBe(0)
    expect(stdout.trimEnd().split('\n')).toEqual(['done', token])
    expect(stderr).toContain('configuration')
    expect(lab().daemon.orders[0]?.command).toEqual({ verb: 'rotate', acceptDowntime: true })
  })

  it('prints the new token even if the daemon is briefly unavailable after the rotation', async () => {
    await lab().start()
    const [{ daemon }, token] = [lab(), await newToken()]
    daemon.onOrder = () => {
      daemon.token = { generation: 1, token }
      vi.spyOn(daemon, 'networkToken').mockImplementationOnce(() => {
        throw new PeerCallError('MUSTER_E_API_TIMEOUT', 'no answer', 'wait')
      })
    }
    expect(documentOf(await run(at('--yes', '--json')))).toMatchObject({ ok: true, token })
  })

  it('prints the new token with --json', async () => {
    await lab().start()
    const token = await newToken()
    lab().daemon.onOrder = () => {
      lab().daemon.token = { generation: 1, token }
    }
    expect(documentOf(await run(at('--yes', '--json')))).toEqual({ ok: true, message: 'done', token })
  })

  it('exits with 2 if run non-interactively without --yes, and exits with 1 without printing a token if the daemon refuses the rotation', async () => {
    await lab().start()
    expect((await run(at())).code).toBe(2)
    lab().daemon.answer = { ok: false, message: 'a rollout is under way', hint: 'wait', later: false }
    expect(await run(at('--yes'))).toMatchObject({ code: 1, stdout: '' })
  })

  it('makes a later `token pin` use the new network token, even if the configuration still contains the old token', async () => {
    await lab().start()
    const [old, token] = [await newToken(), await newToken()]
    lab().daemon.token = { generation: 1, token }
    const { stdout } = await run(['token', 'pin', '--socket', lab().socket], configured(old))
    expect(parseToken(stdout)).toMatchObject({ pin: GENESIS, secret: parseToken(token).secret })
  })
})
