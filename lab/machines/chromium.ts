/** Flags for a headless Chromium that does not contact the internet. */
export const CHROMIUM_FLAGS = [
  '--headless',
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  // Required as root. The pages are the tests' own.
  ...(process.getuid?.() === 0 ? ['--no-sandbox'] : []),
]
