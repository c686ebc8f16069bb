/** Set KAIROS_AGENT_BIN=/path/to/kairos-agent and run as root to test with the real agent too. */

import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { fileIn } from '../../../../lab/machines/real-program.ts'
import { putFile } from '../../../directories.ts'
import { leaveOut } from '../../../left-out.ts'
import type { ToolFake } from './fake.ts'
import { KairosAgentFake } from './fakes.ts'
import { programAt } from './real.ts'

interface Agent {
  readonly run: ToolFake
  /** Sets `upgrade.reboot: true` in the cloud-config. */
  enableReboot(): void
  remove(): unknown
}

function fakeAgent(): Agent {
  const machine = new KairosAgentFake()
  const run = machine.programs['kairos-agent']
  if (run === undefined) throw new Error('it has no agent')
  return {
    run,
    enableReboot: () => {
      machine.config['upgrade.reboot'] = 'true\n'
    },
    remove: () => machine.remove(),
  }
}

/** Runs the agent in a separate root without a network, as if booted from the active slot. */
const IN_ROOT = `mount -t proc proc "$0/proc" && mount --bind "$0/cmdline" "$0/proc/cmdline" &&
mount --bind "$1" "$0/kairos-agent" && cd "$0" && shift && exec chroot . /kairos-agent "$@"`

function realAgent(path: string): Agent {
  const root = mkdtempSync(join(tmpdir(), 'muster-kairos-agent-'))
  const write = (at: string, text: string): string => putFile(join(root, at), text)
  for (const each of ['proc', 'tmp', 'oem']) mkdirSync(join(root, each))
  write('kairos-agent', '')
  write('cmdline', 'root=LABEL=COS_ACTIVE cos-img/filename=/cOS/active.img\n')
  write('etc/kairos-release', 'KAIROS_VERSION=v1\n')
  write('etc/cos/grub.cfg', ['cos', 'fallback'].map((id) => `menuentry "x" --id ${id} {\n}\n`).join(''))
  return {
    run: (args) => programAt('unshare')(['--mount', '--net', 'sh', '-c', IN_ROOT, root, path, ...args]),
    enableReboot: () => write('oem/90_custom.yaml', '#cloud-config\nupgrade:\n  reboot: true\n'),
    remove: () => rmSync(root, { recursive: true }),
  }
}

const real = fileIn(process.env, 'KAIROS_AGENT_BIN')
const agents: readonly (readonly [string, () => Agent])[] = [
  ['the fake kairos-agent', fakeAgent],
  ...(real === null ? [] : [['kairos-agent itself', () => realAgent(real)] as const]),
]

if (real === null)
  leaveOut('the real kairos-agent behaves like the fake that the tests use', 'KAIROS_AGENT_BIN')

describe.each(agents)('%s', (_, make) => {
  it('prints only the requested value for `state get` and `config get`, and refuses to select a GRUB entry that does not exist', async () => {
    const agent = make()
    const runAgent = (...args: readonly string[]) => {
      const output = agent.run(args)
      return { exitCode: 0, stdout: '', ...(typeof output === 'string' ? { stdout: output } : output) }
    }
    try {
      expect(runAgent('state', 'get', 'boot').stdout).toBe('active_boot')
      expect(runAgent('state', 'get', 'kairos.version').stdout.trim()).toBe('v1')
      expect(runAgent('config', 'get', 'upgrade.reboot').stdout).toBe('')
      agent.enableReboot()
      expect(runAgent('config', 'get', 'upgrade.reboot').stdout).toBe('true\n')
      expect(runAgent('grubedit', 'set', 'saved_entry=fallback').exitCode).toBe(0)
      expect(runAgent('bootentry', '--select', 'fallback').exitCode).toBe(0)
      const refused = runAgent('bootentry', '--select', 'nothing')
      expect(refused.exitCode).toBe(1)
      expect(refused.stdout).toMatch(/entry nothing does not exist/)
    } finally {
      await agent.remove()
    }
  })
})
