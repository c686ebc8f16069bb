/**
 * Runs the user's hook commands: once before the first start in a role, and once when the node first becomes ready
 * (Kairos: bootstrap.before and .after).
 */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { anonymousFile, readTail } from '../../../base/files/anonymous-file.ts'
import { writeDurably } from '../../../base/files/durable-file.ts'
import { readJsonFile } from '../../../base/files/json.ts'
import { runProgram } from '../../../base/run-program.ts'
import { HOOK_TIMEOUT_MS } from '../../timing.ts'
import { hookFailed } from '../problems/kubernetes-problems.ts'

export interface Hooks {
  /** Commands that /bin/sh runs in order before the first start. */
  readonly before: readonly string[]
  /** Commands that /bin/sh runs in order when the node first becomes ready. */
  readonly after: readonly string[]
}

type HookPhase = keyof Hooks

const OUTPUT_TAIL_BYTES = 4 * 1024

const completedHooksSchema = z.strictObject({ version: z.literal(1), ran: z.array(z.string().max(256)) })

/** Runs the hook commands that have not succeeded yet. A failed command throws, and the next call retries it. */
export async function runHooks(
  phase: HookPhase,
  hooks: Hooks,
  spec: KubernetesSpec,
  stateDirectory: string,
): Promise<void> {
  const commands = hooks[phase]
  if (commands.length === 0) return

  const path = join(stateDirectory, 'hooks.json')
  await mkdir(stateDirectory, { recursive: true, mode: 0o700 })
  const completedKeys = readJsonFile(path, completedHooksSchema)?.ran ?? []

  for (const [index, command] of commands.entries()) {
    const key = `${spec.genesis.slice(0, 16)} ${spec.epoch} ${spec.role} ${phase} ${index}`
    if (completedKeys.includes(key)) continue

    await using outputFile = await anonymousFile()
    const result = await runProgram('/bin/sh', ['-c', command], {
      stdio: ['ignore', 'ignore', outputFile],
      timeoutMs: HOOK_TIMEOUT_MS,
      killDescendants: true,
      env: {
        PATH: process.env.PATH,
        MUSTER_ROLE: spec.role,
        MUSTER_NODE: spec.self.name,
        MUSTER_ADDRESS: spec.self.address,
      },
      isEnvWhole: true,
    })
    if (!result.ok) {
      const output = await readTail(outputFile, OUTPUT_TAIL_BYTES)
      throw hookFailed(spec.kind, phase, command, output || result.why)
    }

    completedKeys.push(key)
    await writeDurably(path, `${JSON.stringify({ version: 1, ran: completedKeys })}\n`)
  }
}
