/**
 * Loads a bundle with the V8 code cache that the build made for it. This file is itself part of the bundles.
 *
 * The cache is installed beside the bundle and is never written at run time. It therefore works at the first start, on
 * a read-only image and for every user. Unlike Node's own compile cache, it includes the functions that run at start-up.
 */
import type { Script } from 'node:vm'

// An `import` would also load the lazy parts of these modules.
const { readFileSync } = process.getBuiltinModule('node:fs')
const { createRequire } = process.getBuiltinModule('node:module')
const { basename, dirname, resolve } = process.getBuiltinModule('node:path')
const vm = process.getBuiltinModule('node:vm')
const { crc32 } = process.getBuiltinModule('node:zlib')

type Evaluate = (require: NodeJS.Require, directory: string) => unknown

/** Surrounds CommonJS code, so that both `require` and a script yield an {@link Evaluate} function. */
export const WRAPPER = {
  start: `'use strict';(typeof module==='object'?module:{}).exports=(function(require,__dirname){const module={};`,
  end: 'return module.exports})',
}

const CHECKSUM_BYTES = 4

export const cacheOf = (bundle: string): string => bundle.replace(/\.cjs$/, '.cache')

/** V8 compares only the length of the source, and would crash on a damaged cache. */
const checksumOf = (source: Buffer, code: Buffer): number =>
  crc32(code, crc32(source, crc32(`${process.arch} ${process.version}`)))

/** Returns null if the cache is missing or damaged, or belongs to another build, architecture or Node release. */
function readCache(bundle: string, source: Buffer): Buffer | null {
  try {
    const cache = readFileSync(cacheOf(bundle))
    const code = cache.subarray(0, -CHECKSUM_BYTES)
    return cache.readUInt32BE(code.length) === checksumOf(source, code) ? code : null
  } catch {
    return null
  }
}

const compile = (bundle: string, source: Buffer, cachedData?: Buffer): Script =>
  new vm.Script(source.toString('latin1'), { filename: basename(bundle), cachedData })

/** Returns the bundle's exports. A relative path starts at the bundle that calls this function. */
export function loadBundle(path: string): unknown {
  const bundle = resolve(import.meta.dirname, path)
  const require = createRequire(bundle)
  const source = readFileSync(bundle)
  const code = readCache(bundle, source)
  // `require` falls back on Node's own cache, if NODE_COMPILE_CACHE is set.
  const evaluate: Evaluate =
    code === null ? require(bundle) : compile(bundle, source, code).runInThisContext()
  return evaluate(require, dirname(bundle))
}

/** Returns a cache of all functions that run while the bundle is loaded and `exercise` uses its exports. */
export async function makeCache<Exports>(
  bundle: string,
  exercise: (exports: Exports) => unknown,
): Promise<Buffer> {
  const source = readFileSync(bundle)
  const script = compile(bundle, source)
  await exercise(script.runInThisContext()(createRequire(bundle), dirname(bundle)))
  const code = script.createCachedData()
  const checksum = Buffer.alloc(CHECKSUM_BYTES)
  checksum.writeUInt32BE(checksumOf(source, code))
  return Buffer.concat([code, checksum])
}
