/** Runs the contract tests for the OS upgrade backends whose tests start real programs. */
import { execFileSync } from 'node:child_process'
import { chmodSync, mkdtempSync, writeFileSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { ExecTool } from '../../../src/host/os/engines/exec.ts'
import { ToolEngine } from '../../../src/host/os/engines/tool-engine.ts'
import { systemShell } from '../../../src/host/os/shell.ts'
import type { SlotEngine } from '../../../src/host/os/slot-engine.ts'
import { named } from './engines/fake.ts'
import { imageOf, KairosTestMachine } from './engines/kairos/machines.ts'
import { slotContract, type TestMachine, type Version } from './slot-engine.ts'

const factory = await imageOf('factory')
const v1 = await imageOf('v1')
const images = {
  v2: await imageOf('v2'),
  v3: await imageOf('v3'),
  dies: await imageOf('dies', 'panics'),
}

slotContract({
  name: 'the Kairos disk layout',
  bootFailureReason: 'died',
  machine: async (): Promise<TestMachine> => {
    const machine = await KairosTestMachine.installed('muster', v1, factory)
    return {
      engine: async () => machine.engine(),
      target: (version) => images[version],
      boot: async () => (await machine.boot()).version,
      remove: () => machine.remove(),
    }
  },
})

/** A machine with a fake custom update program, which runs as a new process for each operation. */
class ExecMachine implements TestMachine {
  readonly #directory = mkdtempSync(join(tmpdir(), 'muster-exec-'))
  readonly program = join(this.#directory, 'slots')
  readonly #state = join(this.#directory, 'state.json')
  #boots = 1

  constructor() {
    const slots = { A: { digest: null, version: 'v1' }, B: { digest: null, version: 'v0' } }
    writeFileSync(this.#state, JSON.stringify({ booted: 'A', next: 'A', once: null, failed: null, slots }))
    const fake = join(import.meta.dirname, 'engines/exec-fake.ts')
    writeFileSync(this.program, `#!/bin/sh\nexec '${process.execPath}' '${fake}' '${this.#state}' "$@"\n`)
    chmodSync(this.program, 0o755)
  }

  async engine(): Promise<SlotEngine> {
    const shell = systemShell({
      env: process.env,
      markerDirectory: join(this.#directory, `notes-${this.#boots}`),
    })
    const bootId = async (): Promise<string> => `boot-${this.#boots}`
    const tool = await ExecTool.start(this.program, shell)
    return new ToolEngine({ tool, path: join(this.#directory, 'slots.json'), bootId })
  }

  target(version: Version) {
    return { digest: named(version), version, path: null, size: null, ref: `shop:${version}` }
  }

  async boot(): Promise<string> {
    this.#boots += 1
    const output = JSON.parse(execFileSync(this.program, ['boot'], { encoding: 'utf8' })) as {
      version: string
    }
    return output.version
  }

  async remove(): Promise<void> {
    await rm(this.#directory, { recursive: true, force: true })
  }
}

slotContract({
  name: 'a custom update program',
  bootFailureReason: 'died',
  machine: async () => new ExecMachine(),
})
