/** Finds out whether an extracted version of k3s or etcd may be deleted. */
import { readdir, readlink } from 'node:fs/promises'

/** Whether a process runs a program from a directory with this name. The name must be unique, such as a checksum. */
export async function isInUse(directoryName: string): Promise<boolean> {
  const processes = (await readdir('/proc')).filter((name) => /^\d+$/.test(name))
  const programs = await Promise.all(processes.map((pid) => readlink(`/proc/${pid}/exe`).catch(() => '')))
  return programs.some((program) => program.includes(`/${directoryName}/`))
}
