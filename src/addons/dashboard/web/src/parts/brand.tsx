export function Brand() {
  return (
    <span class="brand">
      <svg viewBox="0 0 32 32" aria-hidden="true"><path d="M6 21h20M8 16h16M10 11h12" /></svg>
      raftsman
    </span>
  );
}
