/**
 * Attributes a program's permission error to AppArmor or SELinux. Only the audit log can prove a denial, and a
 * container cannot read that log. So the result is a likely cause, with the command that confirms it.
 */
import { basename } from 'node:path'
import { readTextOrNull } from './files/read.ts'

export interface PolicyDenial {
  readonly module: 'AppArmor' | 'SELinux'
  /** The shell command that shows which operations AppArmor or SELinux has denied. */
  readonly logCommand: string
}

const APPARMOR: PolicyDenial = { module: 'AppArmor', logCommand: 'journalctl -b --grep apparmor=.DENIED' }
const SELINUX: PolicyDenial = { module: 'SELinux', logCommand: 'ausearch -m avc -ts boot' }

/** The programs that muster runs and for which AppArmor 5.0 ships a confinement profile. */
const UPSTREAM_PROFILES = ['wg', 'tar', 'curl', 'dnsmasq']

/** Returns the security module that probably caused `error` (the program's stderr or spawn error), or null. */
export function likelyDenial(program: string, error: string, readFile = readOrNull): PolicyDenial | null {
  const isAccessDenied = /Permission denied|EACCES/.test(error)
  if (!isAccessDenied && !error.includes('Operation not permitted')) return null

  // Blame AppArmor or SELinux only if running as root. For other users, file permissions are the more likely cause.
  if (!/^Uid:\t\d+\t0\t/m.test(readFile('/proc/self/status') ?? '')) return null

  if (readFile('/sys/fs/selinux/enforce') === '1') return isAccessDenied ? SELINUX : null
  if (readFile('/sys/module/apparmor/parameters/enabled') !== 'Y') return null

  const name = basename(program)
  const profiles = readFile('/sys/kernel/security/apparmor/profiles')?.split('\n')
  if (profiles?.includes(`${name} (enforce)`)) return APPARMOR

  const isMusterConfined = readFile('/proc/self/attr/current')?.endsWith('(enforce)') ?? false
  // Inside a container, the host's AppArmor profiles apply but cannot be listed. In that case, assume that the program
  // may be confined if AppArmor ships a profile for it.
  const mayBeConfined = profiles === undefined && UPSTREAM_PROFILES.includes(name)
  return isAccessDenied && (isMusterConfined || mayBeConfined) ? APPARMOR : null
}

/** Prefixes a program's error message with a note if AppArmor or SELinux probably caused the error. */
export function explainDenial(program: string, error: string): string {
  const denial = likelyDenial(program, error)
  if (denial === null) return error
  return `probably denied by ${denial.module} (check with \`${denial.logCommand}\`): ${error}`
}

function readOrNull(path: string): string | null {
  return readTextOrNull(path)?.trim() ?? null
}
