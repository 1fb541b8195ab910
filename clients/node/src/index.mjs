// The entry point for `import`. It adds no default export, as importing CommonJS directly would.

export * from './index.js';
