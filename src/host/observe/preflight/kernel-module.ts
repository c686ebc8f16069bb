/** Detects missing kernel modules. */
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { release } from 'node:os'
import { join } from 'node:path'
import { runProgram } from '../../base/run-program.ts'
import { TOOL_TIMEOUT_MS } from '../../net/mesh/mesh-timing.ts'
import { toolEnvironment } from '../../net/mesh/network-tools.ts'

/** Returns true only if the module is certainly missing. A container usually cannot see the host's module lists. */
export async function lacksKernelModule(name: string, root = '/'): Promise<boolean> {
  if (existsSync(join(root, 'sys/module', name))) return false
  const modules = join(root, 'lib/modules', release())
  const lists = ['modules.builtin', 'modules.dep'].map((list) => readFile(join(modules, list), 'utf8'))
  const texts = await Promise.all(lists).catch(() => null)
  return texts !== null && !texts.some((text) => text.includes(`/${name}.ko`))
}

/**
 * Tests for kernel WireGuard by creating an interface in a temporary network namespace. Module lists are not enough,
 * because containers and small virtual machines often have none.
 */
export async function lacksKernelWireguard(): Promise<boolean> {
  if (existsSync('/sys/module/wireguard')) return false
  const asRoot = process.getuid?.() === 0 ? [] : ['--map-root-user']
  const add = ['ip', 'link', 'add', 'dev', 'probe', 'type', 'wireguard']
  const options = {
    env: toolEnvironment(),
    isEnvWhole: true,
    timeoutMs: TOOL_TIMEOUT_MS,
  } as const
  const { ok, stderr } = await runProgram('unshare', [...asRoot, '--net', ...add], options)
  if (ok) return false
  const isUnknown = /Unknown device type|RTNETLINK answers: (?:Operation n|N)ot supported/.test(stderr)
  return isUnknown || (await lacksKernelModule('wireguard'))
}
