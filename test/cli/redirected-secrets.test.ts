/** Runs commands with stdout on a real file, as after a shell's `>` with umask 022. */
import { closeSync, openSync, readFileSync, statSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { TOKEN } from '../config/config-files.ts'
import { putFile } from '../directories.ts'
import { useDaemon } from './daemon.ts'
import { run, Screen } from './run.ts'

const lab = useDaemon({ isStarted: true })

class RedirectedOutput extends Screen {
  readonly path = join(lab().directory, 'output')
  readonly fd = openSync(this.path, 'w', 0o644)
  /** The file's permissions at each write. */
  readonly modes = new Set<number>()

  override write(text: string): boolean {
    this.modes.add(statSync(this.path).mode & 0o777)
    writeSync(this.fd, text)
    return super.write(text)
  }

  [Symbol.dispose](): void {
    closeSync(this.fd)
  }
}

const NEW_TOKEN = ['token', 'new', '--expect', '3', '--network', 'shop']
const fileWith = (text: string): string => putFile(join(lab().directory, 'input.yaml'), text, 0o600)

const COMMANDS: Readonly<Record<string, () => string[]>> = {
  'token new': () => NEW_TOKEN,
  'token pin': () => ['token', 'pin', '--token-file', fileWith(TOKEN), '--genesis', 'ab'.repeat(32)],
  'user-data': () => [
    ...['user-data', fileWith(`muster: {token: ${TOKEN}}`)],
    ...['--url', 'https://files.example/muster.deb', '--checksum', 'ab'.repeat(32)],
  ],
  kubeconfig: () => {
    lab().daemon.kubeconfigAnswer = { ok: true, kubeconfig: 'client-key-data: muster1\n' }
    return ['kubeconfig', '--socket', lab().socket]
  },
}

it.each(Object.keys(COMMANDS).flatMap((name) => [[name, ''] as const, [name, '--json'] as const]))(
  '`muster %s %s` makes a redirected file private before it writes the secret',
  async (name, flag) => {
    using stdout = new RedirectedOutput()
    const { code } = await run([...(COMMANDS[name]?.() ?? []), ...(flag ? [flag] : [])], { stdout })

    expect(code).toBe(0)
    expect(readFileSync(stdout.path, 'utf8')).toContain('muster1')
    expect([...stdout.modes]).toEqual([0o600])
  },
)

it('`muster sites apply --show-secrets` makes the file that receives its progress private', async () => {
  using stderr = new RedirectedOutput()
  await run(['sites', 'apply', lab().directory, '--dry-run', '--show-secrets'], { stderr })
  expect([...stderr.modes]).toEqual([0o600])
})

it('a command that prints no secret keeps the permissions of a redirected file', async () => {
  using stdout = new RedirectedOutput()
  await run(['token', 'inspect', '--file', fileWith(TOKEN)], { stdout })
  expect([...stdout.modes]).toEqual([0o644])
})

it('a command prints no secret into a shared file that belongs to another user', {
  tags: ['root'],
}, async () => {
  const file = putFile(join(lab().directory, 'shared'), '', 0o666)
  // Without CAP_FOWNER, root may change only the permissions of its own files.
  const script = 'chown 65534 "$0"; setpriv --bounding-set -fowner "$@" >"$0"'
  const muster = [process.execPath, join(import.meta.dirname, '../../src/main.ts')]
  const result = await execa('sh', ['-ec', script, file, ...muster, ...NEW_TOKEN], { reject: false })

  expect(result).toMatchObject({ exitCode: 1, stderr: expect.stringContaining('the secret was not printed') })
  expect(readFileSync(file, 'utf8')).toBe('')
})
