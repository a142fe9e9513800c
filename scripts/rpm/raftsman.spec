# scripts/package.sh prepares the files in the source directory, and defines package_version and package_summary.

# The binary must stay identical to that of the other packages, so that `raftsman deploy` recognizes it.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _buildhost localhost

Name: raftsman
Version: %{package_version}
Release: 1
Summary: %{package_summary}
License: Apache-2.0
Recommends: restic >= 0.14

%description
%include %{_sourcedir}/description

%install
mkdir -p %{buildroot}
cp -al %{_sourcedir}/files/usr %{buildroot}
cp -al %{_sourcedir}/files/lib %{buildroot}/usr
cd %{buildroot}
mv usr/share/zsh/vendor-completions usr/share/zsh/site-functions
find usr -type f ! -path 'usr/share/doc/*' -printf '/%%p\n' >%{_sourcedir}/file-list

%post
# Shares the Debian package's script. RPM passes the number of versions that will be installed.
if [ "$1" = 1 ]; then set -- configure; else set -- configure previous; fi
%include %{_sourcedir}/postinst

%preun
if [ "$1" = 0 ]; then set -- remove; else set -- upgrade; fi
%include %{_sourcedir}/prerm

%files -f %{_sourcedir}/file-list
%dir /usr/share/doc/raftsman
%license /usr/share/doc/raftsman/*
